/**
 * Names, ids, sizes, versions and error texts are from output that users published in GitHub issues and repositories.
 * They are rearranged into the columns and files that detection reads, with shortened UUIDs.
 */

import { ChildProcess } from 'node:child_process';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { detectGpus } from '../../../src/ml/accelerator/gpus/detect.ts';
import { type Gpu, marketModel, visibleDevices } from '../../../src/ml/accelerator/gpus/gpu.ts';
import { gfxTargetOf } from '../../../src/ml/accelerator/gpus/models.ts';
import { systemProbe } from '../../../src/ml/accelerator/gpus/probe.ts';
import { type Recording, recordedMachine } from './recorded-machine.ts';

const detect = (recording: Recording): Promise<readonly Gpu[]> => detectGpus(recordedMachine(recording));
const usable = async (recording: Recording): Promise<Gpu[]> =>
  (await detect(recording)).filter(({ problem }) => problem === undefined);
const problems = async (recording: Recording): Promise<unknown[]> =>
  (await detect(recording)).map(({ problem }) => problem);

const pci = (address: string, id: string, kind = '30000', more: Record<string, string> = {}): Record<string, string> =>
  Object.fromEntries(
    Object.entries({ uevent: `PCI_CLASS=${kind}\nPCI_ID=${id}\nPCI_SLOT_NAME=${address}\n`, ...more }).map(
      ([name, text]) => [`/sys/bus/pci/devices/${address}/${name}`, text],
    ),
  );
const kfd = (node: number, version: number, location: number): Record<string, string> => ({
  [`/sys/class/kfd/kfd/topology/nodes/${node}/properties`]: `simd_count 192\ngfx_target_version ${version}\nlocation_id ${location}\ndomain 0\n`,
});

/** triton-inference-server/server#8070 */
const TWO_CARDS = {
  'nvidia-smi':
    'GPU-b5169cef-2205, NVIDIA TITAN V, 12288, 570.86.15, 7.0\n' +
    'GPU-7518f6b0-991f, NVIDIA RTX 5880 Ada Generation, 49140, 570.86.15, 8.9\n',
};

describe('NVIDIA', () => {
  it('lists each card that the driver reports, once', async () => {
    const gpus = await detect({ commands: TWO_CARDS, files: pci('0000:01:00.0', '10DE:1D81') });
    expect(gpus).toHaveLength(2);
    expect(gpus[0]).toEqual({
      vendor: 'nvidia',
      name: 'NVIDIA TITAN V',
      memoryBytes: 12 * 2 ** 30,
      integrated: false,
      driver: '570.86.15',
      computeCapability: 7,
      selector: 'GPU-b5169cef-2205',
    });
  });

  it("gives a GB10 the system's memory", async () => {
    const [gpu] = await detect({ commands: { 'nvidia-smi': 'GPU-5f0e, NVIDIA GB10, [N/A], 580.126.09, 12.1\n' } });
    expect(gpu).toMatchObject({ memoryBytes: 64e9, integrated: true, computeCapability: 12.1 });
  });

  it('asks an old driver again without compute_cap (huggingface/candle#733)', async () => {
    const smi = ([query]: readonly string[]) =>
      query!.includes('compute_cap')
        ? { ok: false, output: 'Field "compute_cap" is not a valid field to query.\n\n' }
        : { ok: true, output: 'GPU-22b2c6ac-2d49, GeForce RTX 2080, 7979, 440.64\n' };
    expect(await detect({ commands: { 'nvidia-smi': smi } })).toMatchObject([{ driver: '440.64' }]);
  });

  it('explains a card without a working driver', async () => {
    const files = pci('0000:01:00.0', '10DE:2684');
    const smi = () => ({ ok: false, output: 'Failed to initialize NVML: Driver/library version mismatch\n' });
    expect(await problems({ files })).toEqual([expect.stringContaining('driver is not installed')]);
    expect(await problems({ files, commands: { 'nvidia-smi': smi } })).toEqual([
      expect.stringContaining('Driver/library version mismatch'),
    ]);
  });

  it('keeps the working cards when one has failed', async () => {
    const output = `Unable to determine the device handle for GPU0: 0000:01:00.0: Unknown Error\n${TWO_CARDS['nvidia-smi']}`;
    expect(await usable({ commands: { 'nvidia-smi': () => ({ ok: false, output }) } })).toHaveLength(2);
  });

  it.each([
    [{ CUDA_VISIBLE_DEVICES: '' }, []],
    [{ CUDA_VISIBLE_DEVICES: '-1' }, []],
    [{ CUDA_VISIBLE_DEVICES: '0' }, ['rtx5880ada']],
    [{ CUDA_VISIBLE_DEVICES: '0', CUDA_DEVICE_ORDER: 'PCI_BUS_ID' }, ['titanv']],
    [{ CUDA_VISIBLE_DEVICES: '1,7,0' }, ['titanv']],
    [{ CUDA_VISIBLE_DEVICES: 'GPU-7518' }, ['rtx5880ada']],
    [{ CUDA_VISIBLE_DEVICES: '1, 0' }, ['titanv', 'rtx5880ada']],
  ])('honors %j', async (environment, models) => {
    expect((await usable({ commands: TWO_CARDS, environment })).map(marketModel)).toEqual(models);
  });

  it('pins a child process by UUID, but leaves a MIG instance as it is', async () => {
    expect(visibleDevices((await usable({ commands: TWO_CARDS })).slice(1))).toEqual({
      CUDA_VISIBLE_DEVICES: 'GPU-7518f6b0-991f',
    });
    const mig = await usable({ commands: TWO_CARDS, environment: { CUDA_VISIBLE_DEVICES: 'MIG-c7384736-a75d' } });
    expect([mig.length, mig[0]!.memoryBytes, visibleDevices(mig)]).toEqual([1, undefined, {}]);
  });
});

describe('Linux', () => {
  /** ilya-zlobintsev/LACT#533, beside a Radeon 780M. */
  const radeons = {
    ...pci('0000:64:00.0', '1002:15BF', '30000', { revision: '0xc4\n', mem_info_vram_total: '536870912\n' }),
    ...pci('0000:03:00.0', '1002:744C', '30000', { revision: '0xc8\n', mem_info_vram_total: '25753026560\n' }),
    ...pci('0000:03:00.1', '1002:AB30', '40300'),
    ...kfd(0, 0, 0),
    ...kfd(1, 110000, 768),
    ...kfd(2, 110003, 25600),
    '/usr/share/libdrm/amdgpu.ids': '744C,\tCC,\tAMD Radeon RX 7900 XT\n744C,\tC8,\tAMD Radeon RX 7900 XTX\n',
  };
  const files = { ...radeons, '/dev/kfd': '' };

  it('reads AMD GPUs from sysfs', async () => {
    expect(await usable({ files })).toMatchObject([
      { name: 'AMD Radeon RX 7900 XTX', gfxTarget: 'gfx1100', memoryBytes: 24_560 * 2 ** 20, integrated: false },
      { name: 'AMD gfx1103', integrated: true, selector: '1' },
    ]);
  });

  it('finds an Instinct card, which is no display controller', async () => {
    const instinct = {
      ...pci('0000:0c:00.0', '1002:74A1', '120000', { product_name: 'AMD Instinct MI300X OAM\n' }),
      ...kfd(4, 90402, 3072),
      '/dev/kfd': '',
    };
    expect((await usable({ files: instinct })).map((gpu) => [marketModel(gpu), gpu.gfxTarget])).toEqual([
      ['mi300x', 'gfx942'],
    ]);
  });

  it('names the group that grants access to an AMD GPU', async () => {
    expect((await problems({ files: radeons }))[0]).toContain('render group');
  });

  it.each([
    [{ HIP_VISIBLE_DEVICES: '1', CUDA_VISIBLE_DEVICES: '0' }, [['gfx1103', '1']]],
    [{ CUDA_VISIBLE_DEVICES: '0' }, [['gfx1100', '0']]],
    [{ ROCR_VISIBLE_DEVICES: '1' }, [['gfx1103', '0']]],
    [{ ROCR_VISIBLE_DEVICES: '1', HIP_VISIBLE_DEVICES: '1' }, []],
  ])('honors %j', async (environment, expected) => {
    expect((await usable({ files, environment })).map((gpu) => [gpu.gfxTarget, gpu.selector])).toEqual(expected);
  });

  it("does not train on a BMC, a hypervisor's display, an NPU or an old Intel adapter", async () => {
    const server = {
      ...pci('0000:02:00.0', '1A03:2000'),
      ...pci('0000:03:00.0', '102B:0536'),
      ...pci('0000:00:01.0', '1234:1111'),
      ...pci('0000:00:0b.0', '8086:7D1D', '120000'),
      ...pci('0000:00:02.0', '8086:5912', '38000'),
    };
    expect(await problems({ files: server })).toEqual([expect.stringContaining('only Arc')]);
  });

  it('uses an Arc card only with its compute driver', async () => {
    const arc = {
      ...pci('0000:03:00.0', '8086:56A0'),
      '/usr/share/misc/pci.ids':
        '#\n1002  AMD\n\t56a0  Other\n8086  Intel Corporation\n\t56a0  DG2 [Arc A770]\n\t\t1849 6012  Phantom\n8088  Wangxun\n',
    };
    const withDriver = { ...arc, '/usr/lib/x86_64-linux-gnu/libze_intel_gpu.so.1': '' };
    expect(await problems({ files: arc })).toEqual([expect.stringContaining('Level Zero')]);
    expect(await usable({ files: withDriver })).toMatchObject([{ name: 'Intel Arc A770', integrated: false }]);
    expect(await usable({ files: withDriver, environment: { ZE_AFFINITY_MASK: '1' } })).toEqual([]);
  });
});

describe('Windows', () => {
  const adapter = (Name: string, id: string, more: object = {}): object => ({
    Name,
    PNPDeviceID: id,
    DriverVersion: '32.0.13058.2',
    ConfigManagerErrorCode: 0,
    Memory: null,
    ...more,
  });
  const laptop = JSON.stringify([
    adapter('AMD Radeon 740M Graphics', 'PCI\\VEN_1002&DEV_1901&SUBSYS_14F41043&REV_CA\\4&98C338A&0&0041'),
    adapter('NVIDIA GeForce RTX 4050 Laptop GPU', 'PCI\\VEN_10DE&DEV_28E1&SUBSYS_14F41043&REV_A1\\4&31F04474&0&0009'),
    adapter('Parsec Virtual Display Adapter', 'ROOT\\DISPLAY\\0000'),
  ]);
  const smi = 'GPU-1f0c, NVIDIA GeForce RTX 4050 Laptop GPU, 6141, 596.59, 8.9\r\n';

  it('merges the adapter list with nvidia-smi', async () => {
    expect(
      await usable({ platform: 'win32', commands: { 'powershell.exe': laptop, 'nvidia-smi': smi } }),
    ).toMatchObject([
      { vendor: 'nvidia', driver: '596.59', computeCapability: 8.9 },
      { vendor: 'amd', gfxTarget: 'gfx1103', integrated: true },
    ]);
  });

  it('finds nvidia-smi outside PATH in WSL, and leaves AMD to Windows', async () => {
    const commands = { 'powershell.exe': laptop, '/usr/lib/wsl/lib/nvidia-smi': smi };
    expect(await problems({ release: '6.6.87.2-microsoft-standard-WSL2', commands })).toEqual([
      undefined,
      expect.stringContaining('on Windows itself'),
    ]);
  });

  it.each([
    [adapter('AMD Radeon RX 7900 XTX', 'PCI\\VEN_1002&DEV_744C', { Memory: 25753026560 }), 25753026560, undefined],
    [adapter('Intel(R) Arc(TM) A770 Graphics', 'PCI\\VEN_8086&DEV_56A0', { Memory: [0, 240] }), undefined, undefined],
    [adapter('Intel(R) UHD Graphics 620', 'PCI\\VEN_8086&DEV_5917'), undefined, 'only Arc'],
    [adapter('Microsoft Basic Display Adapter', 'PCI\\VEN_8086&DEV_56A0'), undefined, 'not installed'],
    [adapter('AMD Radeon RX 6600', 'PCI\\VEN_1002&DEV_73FF', { ConfigManagerErrorCode: 43 }), undefined, 'code 43'],
  ])('reads a single adapter: %j', async (entry, memoryBytes, problem) => {
    const [gpu] = await detect({ platform: 'win32', commands: { 'powershell.exe': `${JSON.stringify(entry)}\r\n` } });
    expect([gpu!.memoryBytes, gpu!.problem]).toEqual([memoryBytes, problem && expect.stringContaining(problem)]);
  });

  it('derives gfx targets from names, as in ROCm/TheRock', () => {
    const names = ['RX 9070 XT', 'RX 9060 XT', 'RX 7700 XT', 'RX 7700S', 'RX 6750 XT', '8060S Graphics', 'RX 580'];
    expect(names.map(gfxTargetOf)).toEqual([
      'gfx1201',
      'gfx1200',
      'gfx1101',
      'gfx1102',
      'gfx1031',
      'gfx1151',
      undefined,
    ]);
  });
});

describe('macOS', () => {
  const mac = (...models: string[]): Recording => ({
    platform: 'darwin',
    commands: {
      '/usr/sbin/system_profiler': JSON.stringify({
        SPDisplaysDataType: models.map((model) => ({
          _name: model,
          sppci_bus: 'spdisplays_builtin',
          sppci_model: model,
        })),
      }),
    },
  });

  it('trains on Apple silicon only', async () => {
    expect(await detect(mac('Apple M2 Pro'))).toEqual([
      { vendor: 'apple', name: 'Apple M2 Pro', memoryBytes: 64e9, integrated: true },
    ]);
    expect(await usable(mac('Intel UHD Graphics 630', 'AMD Radeon Pro 5500M', 'Apple Paravirtual device'))).toEqual([]);
  });
});

it.each(['linux', 'win32', 'darwin'] as const)('finds nothing in unreadable output on %s', async (platform) => {
  const commands = { 'nvidia-smi': 'a, b', 'powershell.exe': '[null, 3', '/usr/sbin/system_profiler': '{}' };
  expect(await detect({ platform, commands })).toEqual([]);
});

it('tells a missing program from a failed one', async () => {
  const probe = systemProbe();
  expect(await probe.run('no-such-program', [])).toBeUndefined();
  expect(await probe.run(process.execPath, ['-e', 'console.log("lost"); process.exit(15)'])).toEqual({
    ok: false,
    output: 'lost\n',
  });
});

it('gives up on a program that hangs and cannot be killed, and starts no second one', async () => {
  vi.useFakeTimers({ toFake: ['setTimeout'] });
  const kill = vi.spyOn(ChildProcess.prototype, 'kill').mockReturnValue(true);
  onTestFinished(() => {
    const [child] = kill.mock.contexts as ChildProcess[];
    kill.mockRestore();
    vi.useRealTimers();
    child?.kill();
  });
  const hang = () => systemProbe().run(process.execPath, ['-e', 'setTimeout(() => {}, 60_000)']);
  const result = hang();
  vi.advanceTimersByTime(30_000);
  expect(await result).toEqual({ ok: false, output: 'timed out' });
  // A second process would wait for its own timeout.
  const again = hang();
  expect(vi.getTimerCount()).toBe(0);
  expect(await again).toEqual({ ok: false, output: 'timed out' });
});

it.each([
  ['NVIDIA GeForce RTX 4090', 'rtx4090'],
  ['NVIDIA GeForce RTX 2080 SUPER', 'rtx2080super'],
  ['NVIDIA GeForce GTX 1060 6GB', 'gtx1060'],
  ['NVIDIA A100-SXM4-40GB', 'a100'],
  ['NVIDIA A100 80GB PCIe', 'a100'],
  ['NVIDIA H100 80GB HBM3', 'h100'],
  ['Tesla V100-SXM2-16GB', 'v100'],
  ['Tesla T4', 't4'],
  ['Quadro RTX 4000', 'rtx4000'],
  ['NVIDIA RTX A6000', 'rtxa6000'],
  ['NVIDIA RTX 4000 SFF Ada Generation', 'rtx4000sffada'],
  ['NVIDIA RTX PRO 6000 Blackwell Workstation Edition', 'pro6000we'],
  ['AMD Instinct MI100', 'mi100'],
])("names %s as Akash's provider-configs do", (name, model) => {
  expect(marketModel({ vendor: 'nvidia', name, integrated: false })).toBe(model);
});
