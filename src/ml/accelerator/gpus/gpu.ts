import { bytes } from '../../../util/format.ts';

export type GpuVendor = 'nvidia' | 'amd' | 'intel' | 'apple';

/** One GPU as the operating system and its driver report it. No kernel has run on it yet. */
export interface Gpu {
  readonly vendor: GpuVendor;
  readonly name: string;
  /** Dedicated memory, or the system's memory where it is unified. Undefined if the driver does not report it. */
  readonly memoryBytes?: number | undefined;
  /** Whether the GPU shares the system's memory. */
  readonly integrated: boolean;
  readonly driver?: string | undefined;
  /** NVIDIA only, such as 8.9. */
  readonly computeCapability?: number | undefined;
  /** AMD only, such as `gfx1100`. */
  readonly gfxTarget?: string | undefined;
  /** The entry that selects this GPU in `CUDA_VISIBLE_DEVICES` or `HIP_VISIBLE_DEVICES`, where it is known. */
  readonly selector?: string | undefined;
  /** Why the GPU cannot train, as a clause: "it is hidden by CUDA_VISIBLE_DEVICES". */
  readonly problem?: string | undefined;
  /** Whether that problem is a variable with which the owner or a scheduler withholds the GPU. */
  readonly isHidden?: boolean | undefined;
}

export const describeGpu = ({ name, memoryBytes, integrated }: Gpu): string =>
  memoryBytes === undefined ? name : `${name} (${bytes(memoryBytes)}${integrated ? ', shared' : ''})`;

/** The variables that restrict a child process to `gpus`, which have one vendor. Empty if their order is unknown. */
export function visibleDevices(gpus: readonly Gpu[]): Readonly<Record<string, string>> {
  if (gpus.length === 0 || gpus.some(({ selector }) => selector === undefined)) return {};
  const list = gpus.map(({ selector }) => selector).join(',');
  // PyTorch's ROCm build reads both variables, so they must agree.
  return { CUDA_VISIBLE_DEVICES: list, ...(gpus[0]!.vendor === 'amd' ? { HIP_VISIBLE_DEVICES: list } : {}) };
}

const BRANDS =
  /\((r|tm)\)|\b(nvidia|geforce|tesla|quadro|amd|radeon|instinct|intel|apple|graphics|gpu|generation|with max-q design)\b/g;
const VARIANTS = /\b(\d+ ?gb|sxm\d?|pcie|hbm\d\w?|nvl|oam|blackwell)\b/g;

/**
 * The model as market orders and Akash SDL files name it: `rtx4090`, `a100`, `rx7900xtx`, `m2pro`. Memory size and form
 * factor are not part of it. A laptop GPU keeps its suffix, because it is slower than the card of the same number.
 */
export function marketModel({ name, vendor }: Gpu): string {
  const model = name
    .toLowerCase()
    .replace(BRANDS, ' ')
    .replace(VARIANTS, ' ')
    .replace(/\brtx (?=pro )/, '')
    .replace(/\b(workstation|server) edition\b/, (edition) => `${edition[0]}e`)
    .replace(/[^a-z0-9]/g, '');
  return model.slice(0, 64) || vendor;
}
