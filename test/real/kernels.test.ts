import { spawnSync } from 'node:child_process';
import path from 'node:path';
import { expect, it } from 'vitest';
import { findKernels } from '../../scripts/install/kernels.mjs';
import { PYTHON } from '../pytorch/python.ts';

const kernels = findKernels();

it.skipIf(PYTHON === undefined || kernels === undefined)(
  "flash-linear-attention passes its self-test in Triton's interpreter",
  () => {
    const { status, stdout } = spawnSync(PYTHON!, ['-m', 'pytest', 'tests/kernels/interpreted.py'], {
      cwd: path.resolve(import.meta.dirname, '../../python'),
      env: { ...process.env, PYTHONPATH: kernels },
      encoding: 'utf8',
    });
    expect(status, stdout).toBe(0);
  },
);
