/**
 * The exit status is that of nvidia-smi(1) for a GPU that has fallen off the bus, and the message is from
 * NVIDIA/open-gpu-kernel-modules#387. The values are made up.
 */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest';
import { machineMeter } from '../../src/energy/meters/machine/machine.ts';
import { type System, thisSystem } from '../../src/energy/meters/machine/system.ts';
import { gpuUseSampler } from '../../src/energy/provider/gpu/process-use.ts';
import { deviceTemperatureC } from '../../src/energy/provider/inputs/device-temperature.ts';
import { detectGpus } from '../../src/ml/accelerator/gpus/detect.ts';
import { runNvidiaSmi } from '../../src/util/nvidia-smi.ts';
import { recordedMachine } from '../ml/accelerator/recorded-machine.ts';

const ONE_CARD_LOST = `#!/bin/sh
echo 'Unable to determine the device handle for GPU 0000:0B:00.0: Unknown Error'
case "$1" in
  *=uuid,name,*) echo 'GPU-3e34e62f, NVIDIA GeForce RTX 4090, 24564, 580.95.05, 8.9' ;;
  *=index,name,*) echo '1, NVIDIA GeForce RTX 4090, 410.00, 450.00' ;;
  *=temperature.gpu) echo 93 ;;
  pmon) printf '# gpu pid type sm mem command\\n1 77 G 60 20 game\\n' ;;
esac
exit 15
`;

describe('beside a failed card, a working one', () => {
  const root = mkdtempSync(path.join(tmpdir(), 'heliotrope-smi-'));
  const system: System = { ...thisSystem, root, platform: 'linux' };
  beforeAll(() => {
    writeFileSync(path.join(root, 'nvidia-smi'), ONE_CARD_LOST, { mode: 0o755 });
    mkdirSync(path.join(root, 'proc/77'), { recursive: true });
    vi.stubEnv('PATH', root);
  });
  afterAll(() => rmSync(root, { recursive: true }));

  it('is detected', async () => expect((await detectGpus())[0]).toMatchObject({ selector: 'GPU-3e34e62f' }));

  it('is metered', async () => {
    const [outcome] = await machineMeter(system).read();
    expect(outcome?.ok && outcome.reading.value).toBeGreaterThan(410);
  });

  it('has a temperature', async () => expect(await deviceTemperatureC(system)).toBe(93));

  it('shows its programs', async () =>
    expect(await gpuUseSampler(system, 'nvidia')()).toEqual([{ pid: 77, name: 'game', device: '1', share: 0.6 }]));
});

it.each([
  ['linux', '/usr/lib/wsl/lib/nvidia-smi'],
  ['win32', 'C:\\Program Files\\NVIDIA Corporation\\NVSMI\\nvidia-smi.exe'],
] as const)('finds the program outside PATH on %s', async (platform, program) => {
  expect(await runNvidiaSmi([], recordedMachine({ platform, commands: { [program]: 'found' } }))).toBe('found');
  expect(await runNvidiaSmi([], recordedMachine({ platform }))).toBeUndefined();
});
