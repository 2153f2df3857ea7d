import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { scratch, start, tinyRun } from './command.ts';

const HOMES = `from: 2026-03-20T12:00Z
homes:
  - name: attic
    location: { latitudeDeg: 0, longitudeDeg: 0 }
    machine: { idleW: 50, trainW: 300 }
    policy: { mode: always }
`;

it('a run in simulated homes is labeled as simulated, and succeeds even if its reports cannot be written', async () => {
  const cwd = scratch();
  writeFileSync(path.join(cwd, 'homes.yaml'), HOMES);
  const tiny = { islands: 1, stop: { steps: 10 }, evaluation: { tokens: 256 }, sample: { tokens: 1 } };
  const running = start(['train', tinyRun(cwd, 'blocked', tiny), '--homes', 'homes.yaml'], cwd);
  await running.said('parameters, folder');
  // A directory at the file's path makes the write fail even for root.
  const inRun = (file: string): string => path.join(cwd, 'runs/blocked', file);
  for (const file of ['report.html', 'README.md', 'trace.json']) mkdirSync(inRun(file));
  const { status, stdout, stderr } = await running.done;
  expect(status, stderr).toBe(0);
  for (const what of ['the report', 'the model card', 'the trace'])
    expect(stderr).toContain(`warning: ${what} could not be written`);
  expect(existsSync(inRun('model.safetensors'))).toBe(true);
  expect(stdout).not.toContain('report.html');
  expect(stdout).toMatch(/Simulated homes: .*gCO2e \(location-based\), simulated/s);
  expect(JSON.parse(readFileSync(inRun('summary.json'), 'utf8'))).toMatchObject({
    status: 'finished',
    simulation: { kind: 'homes', note: expect.stringContaining('1,440 × real time') },
  });
});
