import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { scratch, start, startWarm, tinyRun } from './command.ts';

it.runIf(process.platform === 'linux')(
  'an island whose GPU fails its self-test says why, and trains a bfloat16 run on the CPU',
  async () => {
    const folder = scratch();
    const program = (name: string, script: string): string => {
      writeFileSync(path.join(folder, name), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
      return path.join(folder, name);
    };
    program('nvidia-smi', 'echo "GPU-1234, NVIDIA GeForce RTX 4090, 24564, 580.95.05, 8.9"');
    const environment = {
      PATH: `${folder}:${process.env.PATH}`,
      HELIOTROPE_HOME: path.join(folder, 'home'),
      HELIOTROPE_PYTHON: program('python', 'echo "RuntimeError: no kernel image is available" >&2; exit 1'),
      CUDA_VISIBLE_DEVICES: '0',
      // Hides any real adapter from WebGPU.
      VK_ICD_FILENAMES: path.join(folder, 'none.json'),
    };
    const file = tinyRun(folder, 'half', { islands: 1, stop: { steps: 4 }, inner: { precision: 'bfloat16' } });
    const serving = startWarm(['serve', file, '--port', '0'], folder);
    const link = /heliotrope join '(https?:[^']+)'/;
    await serving.said(link);
    const joining = ['join', link.exec(serving.stderr())![1]!, '--name', 'attic', '--threads', '1'];
    const { status, stderr } = await start(joining, folder, environment).done;
    expect(status, stderr).toBe(0);
    expect(stderr).toMatch(
      /PyTorch on NVIDIA GeForce RTX 4090 failed its self-test: .*no kernel image is available\..* Training with the embedded engine on the CPU\./,
    );
    expect(stderr).toContain('training in float32');
    expect((await serving.done).status).toBe(0);
    const { machines } = JSON.parse(readFileSync(path.join(folder, 'runs/half/costs.json'), 'utf8'));
    expect(machines[0][1].engine).toEqual({ name: 'embedded', device: 'CPU', precision: 'float32' });
  },
);
