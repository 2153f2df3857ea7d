/**
 * The table from GPU and driver to a PyTorch build.
 *
 * Sources: `PYTORCH_RELEASES_CODE_CC` in `torch/cuda/__init__.py` and PyTorch's RELEASE.md for architectures;
 * pytorch/pytorch#190385 for the end of CUDA 12.6 builds; ROCm/TheRock's list of targets for AMD.
 */

import { release } from 'node:os';
import type { Gpu } from '../gpus/gpu.ts';

export type TorchDevice = 'cuda' | 'xpu' | 'mps' | 'cpu';

export interface Build {
  /** Identifies the hardware that a PyTorch build supports; it is the same across versions. */
  readonly id: string;
  readonly label: string;
  /** PyTorch's device type. ROCm builds also use `cuda`. */
  readonly device: TorchDevice;
  /** The exact version of the `torch` wheel, such as `2.16.0+cpu`. */
  readonly version: string;
  readonly extra?: string;
  /** The index that publishes the wheel; undefined for PyPI or its configured mirror. */
  readonly index?: string;
  /** For the whole environment. Downloads from PyPI are sums of wheel sizes; the other values are estimates. */
  readonly downloadBytes: number;
  readonly diskBytes: number;
}

export interface Machine {
  readonly platform: NodeJS.Platform;
  readonly arch: string;
  /** The kernel release, as in `uname -r`. */
  readonly release: string;
  /** The glibc version; undefined except on Linux with glibc. */
  readonly glibc?: string | undefined;
}

export interface BuildChoice {
  /** The GPUs to train on, all of one model. Empty for the CPU. */
  readonly gpus: readonly Gpu[];
  readonly device: TorchDevice;
  /** In order of preference; a later one is used if an earlier one's index is unreachable. Empty if none runs here. */
  readonly builds: readonly Build[];
  /** One sentence for each GPU that cannot train, and one if no build runs on this system. */
  readonly reasons: readonly string[];
}

/**
 * The packages that `python/src` imports besides PyTorch. Each has wheels for every supported platform and Python
 * version.
 */
export const PACKAGES: readonly string[] = [
  'accelerate==1.16.0',
  'bitsandbytes==0.51.0',
  'numpy==2.6.0',
  'peft==0.22.0',
  'pillow==13.1.0',
  'safetensors==0.8.0',
  'tokenizers==0.23.3',
  'transformers==5.27.1',
];

/**
 * Optional Triton kernels (python/src/heliotrope/builtin/kernels), with all that they import besides `PACKAGES`. They
 * are installed without their declared dependencies, because the ROCm and XPU builds name Triton differently.
 */
export const KERNEL_PACKAGES: readonly string[] = ['einops==0.8.2', 'fla-core==0.6.2'];

/** Only the GPU builds for Linux include Triton. */
export const kernelPackagesFor = (device: string, platform: NodeJS.Platform = process.platform): readonly string[] =>
  platform === 'linux' && (device === 'cuda' || device === 'xpu') ? KERNEL_PACKAGES : [];

/** The oldest minor version of Python 3 that runs `python/src`. The builds for older GPUs have no wheels for a later one. */
export const MIN_PYTHON = 14;

/** The newest minor version of Python 3 for which a build has wheels. */
export const maxPythonFor = ({ version }: Pick<Build, 'version'>): number =>
  version.localeCompare('2.15', 'en', { numeric: true }) >= 0 ? 15 : MIN_PYTHON;

const PYTORCH_INDEX = 'https://download.pytorch.org/whl';
const AMD_INDEX = 'https://stable.repo.amd.com/rocm/whl-next';
const VERSION = '2.16.0';

const gigabytes = (download: number, disk: number): Pick<Build, 'downloadBytes' | 'diskBytes'> => ({
  downloadBytes: download * 1e9,
  diskBytes: disk * 1e9,
});
const fromPytorch = (version: string, variant: string): Pick<Build, 'version' | 'index'> => ({
  version: `${version}+${variant}`,
  index: `${PYTORCH_INDEX}/${variant}`,
});
const cuda = (toolkit: string): Pick<Build, 'id' | 'label' | 'device'> => ({
  id: `cuda${toolkit}`,
  label: `CUDA ${toolkit}`,
  device: 'cuda',
});
const CPU = { id: 'cpu', label: 'CPU', device: 'cpu' } as const;

const LINUX_CPU: Build = { ...CPU, ...fromPytorch(VERSION, 'cpu'), ...gigabytes(0.3, 1.1) };
const WINDOWS_CPU: Build = { ...CPU, version: VERSION, ...gigabytes(0.2, 0.9) };
const MAC: Build = { id: 'mps', label: 'Apple silicon', device: 'mps', version: VERSION, ...gigabytes(0.2, 0.9) };
const LINUX_CUDA_13: Build = { ...cuda('13.2'), version: VERSION, ...gigabytes(3.2, 6.1) };
const WINDOWS_CUDA_13: Build = { ...cuda('13.2'), ...fromPytorch(VERSION, 'cu132'), ...gigabytes(2.2, 3.8) };
/** The last release for Maxwell, Pascal and Volta. */
const CUDA_12_6: Build = { ...cuda('12.6'), ...fromPytorch('2.14.1', 'cu126'), ...gigabytes(3.8, 7) };
/** The last release on PyPI that runs with a CUDA 12 driver. */
const LINUX_CUDA_12_8: Build = { ...cuda('12.8'), version: '2.10.0', ...gigabytes(4.2, 7.5) };
const XPU: Build = {
  id: 'xpu',
  label: 'Intel XPU',
  device: 'xpu',
  ...fromPytorch('2.15.0', 'xpu'),
  ...gigabytes(2.5, 8),
};

/** AMD's index serves Windows too, and one target's kernels, where all of them would be 10 GB. */
const rocm = (gfxTarget: string): Build => ({
  id: `rocm-${gfxTarget}`,
  label: `ROCm 10.1 on ${gfxTarget}`,
  device: 'cuda',
  version: '2.14.0+rocm10.1.0',
  extra: `device-${gfxTarget}`,
  index: AMD_INDEX,
  ...gigabytes(2, 6.2),
});
/** Published targets, without the integrated GPUs that have only two to eight compute units. */
const ROCM_TARGETS = /^gfx(908|90a|942|950|101[012]|103[01245]|110[0-3]|115[012]|120[01]|1250)$/;

/** The oldest drivers for each major CUDA version, by NVIDIA's minor version compatibility. */
const MIN_DRIVER = { cuda13: 580, cuda12: 525, cuda12OnWindows: 528 };

/** @returns the builds, or why there is none, as a clause */
function nvidiaBuilds({ computeCapability, driver }: Gpu, { platform, arch }: Machine): readonly Build[] | string {
  const driverVersion = Number.parseFloat(driver ?? '0');
  const update = (to: number): string => `its driver ${driver} is too old; update it to ${to} or later`;
  const minCuda12 = platform === 'win32' ? MIN_DRIVER.cuda12OnWindows : MIN_DRIVER.cuda12;
  const minCapability = arch === 'arm64' ? 8 : 5;
  if (computeCapability !== undefined && computeCapability < minCapability)
    return `PyTorch needs compute capability ${minCapability}.0, and it has ${computeCapability.toFixed(1)}`;
  if (driverVersion < minCuda12) return update(MIN_DRIVER.cuda13);
  if (computeCapability === undefined) return 'its driver does not report a compute capability';
  const cuda13 = platform === 'win32' ? WINDOWS_CUDA_13 : LINUX_CUDA_13;
  // The older builds are listed even with a new driver, so that a driver update keeps an existing install usable.
  const builds = [
    ...(computeCapability >= 7.5 && driverVersion >= MIN_DRIVER.cuda13 ? [cuda13] : []),
    ...(computeCapability < 10 ? [CUDA_12_6] : []),
    ...(computeCapability >= 7 && platform === 'linux' && arch === 'x64' ? [LINUX_CUDA_12_8] : []),
  ];
  return builds.length > 0 ? builds : update(MIN_DRIVER.cuda13);
}

function gpuBuilds(gpu: Gpu, machine: Machine): readonly Build[] | string {
  if (gpu.problem !== undefined) return gpu.problem;
  if (gpu.vendor === 'apple') return [MAC];
  if (gpu.vendor === 'nvidia') return nvidiaBuilds(gpu, machine);
  if (machine.arch !== 'x64') return `PyTorch has no build for it on ${machine.arch}`;
  if (gpu.vendor === 'intel') return [XPU];
  if (gpu.gfxTarget !== undefined && ROCM_TARGETS.test(gpu.gfxTarget)) return [rocm(gpu.gfxTarget)];
  return gpu.integrated ? 'it is too small or too old for ROCm' : 'ROCm does not support it';
}

/** Why no build runs on this system, judging by the wheels' platform tags. */
function systemProblem({ platform, arch, release, glibc }: Machine): string | undefined {
  if (platform === 'darwin') {
    if (arch !== 'arm64') return 'On macOS, PyTorch needs Apple silicon and the arm64 build of Node.';
    return Number.parseInt(release, 10) >= 23 ? undefined : 'PyTorch needs macOS 14 or later.';
  }
  if (!['linux-x64', 'linux-arm64', 'win32-x64'].includes(`${platform}-${arch}`))
    return `Heliotrope has no PyTorch build for ${platform} on ${arch}.`;
  if (platform === 'win32' || Number(glibc?.split('.')[1]) >= 28) return undefined;
  return `PyTorch needs glibc 2.28 or later, and this system has ${glibc ?? 'another C library'}.`;
}

const cpuBuilds = ({ platform }: Machine): readonly Build[] =>
  platform === 'linux' ? [LINUX_CPU, LINUX_CUDA_13] : [platform === 'darwin' ? MAC : WINDOWS_CPU];

export function thisMachine(): Machine {
  const machine = { platform: process.platform, arch: process.arch, release: release() };
  if (process.platform !== 'linux') return machine;
  // Exclude the network from Node's diagnostic report, which would do a DNS lookup for every open socket.
  const report = Object.assign(process.report, { excludeNetwork: true }).getReport();
  return { ...machine, glibc: (report as { header: { glibcVersionRuntime?: string } }).header.glibcVersionRuntime };
}

const VENDOR_ORDER: readonly Gpu['vendor'][] = ['nvidia', 'amd', 'intel', 'apple'];

/** Chooses among the usable GPUs: discrete before integrated, then by memory, then by vendor and architecture. */
export function chooseBuilds(detected: readonly Gpu[], machine: Machine = thisMachine()): BuildChoice {
  const problem = systemProblem(machine);
  if (problem !== undefined) return { gpus: [], device: 'cpu', builds: [], reasons: [problem] };
  const usable: { gpu: Gpu; builds: readonly Build[] }[] = [];
  const reasons = new Set<string>();
  for (const gpu of detected) {
    const builds = gpuBuilds(gpu, machine);
    if (typeof builds === 'string') reasons.add(`${gpu.name} is not used: ${builds}.`);
    else usable.push({ gpu, builds });
  }
  // Rounded, because cards of one size differ by a few megabytes.
  const gibibytes = ({ memoryBytes = 0 }: Gpu): number => Math.round(memoryBytes / 2 ** 30);
  const [best] = usable.sort(
    ({ gpu: a }, { gpu: b }) =>
      Number(a.integrated) - Number(b.integrated) ||
      gibibytes(b) - gibibytes(a) ||
      VENDOR_ORDER.indexOf(a.vendor) - VENDOR_ORDER.indexOf(b.vendor) ||
      (b.computeCapability ?? 0) - (a.computeCapability ?? 0),
  );
  if (best === undefined) return { gpus: [], device: 'cpu', builds: cpuBuilds(machine), reasons: [...reasons] };
  // Data-parallel ranks wait for the slowest, so only cards of one model train together.
  const gpus = usable.map(({ gpu }) => gpu).filter(({ name }) => name === best.gpu.name);
  return { gpus, device: best.builds[0]!.device, builds: best.builds, reasons: [...reasons] };
}

export const describeBuild = ({ version, label }: Pick<Build, 'version' | 'label'>): string =>
  `PyTorch ${version.split('+')[0]} (${label})`;
