import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { findPython } from '../../src/api/launch/local/find-python.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { forkedPython, PYTHON } from '../pytorch/python.ts';
import { run, scratch, tinyRun } from './command.ts';

describe('Python islands on this machine', () => {
  it.skipIf(PYTHON === undefined)('train next to a full island', async () => {
    const folder = scratch();
    const file = tinyRun(folder, 'mixed', { islands: 2, stop: { steps: 40 } });
    const { status, stdout, stderr } = await run(['train', file, '--torch', '1', '--json'], folder, {
      HELIOTROPE_PYTHON: forkedPython(),
    });
    expect(status, stderr).toBe(0);
    const { islandDetails } = JSON.parse(stdout) as Summary;
    expect(islandDetails.map(({ island }) => island).sort()).toEqual(['island-1', 'torch-1']);
    const [node, torch] = islandDetails;
    expect(torch!.steps).toBe(node!.steps);
  });

  it.skipIf(PYTHON === undefined)('find the Python of `npm run pytorch` without a setting', () => {
    expect(findPython(process.env)).toBe(PYTHON);
  });

  it('fail with install instructions if PyTorch is missing', async () => {
    const folder = scratch();
    const file = path.join(folder, 'run.yaml');
    writeFileSync(file, 'data: x.txt\n');
    const { status, stderr } = await run(['train', file, '--torch', '1'], folder, { HELIOTROPE_PYTHON: 'no-python' });
    expect([status, stderr]).toEqual([
      2,
      expect.stringMatching(/HELIO-2003 no-python does not have .*npm run pytorch/s),
    ]);
  });
});
