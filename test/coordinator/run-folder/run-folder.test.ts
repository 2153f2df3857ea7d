import { mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { beforeEach, expect, it } from 'vitest';
import { createRunFolder, findRun, refuseOtherFiles } from '../../../src/coordinator/run-folder/run-folder.ts';

let runs: string;
beforeEach(() => {
  runs = mkdtempSync(path.join(tmpdir(), 'heliotrope-runs-'));
  return () => rmSync(runs, { recursive: true });
});

it('keeps a file named latest, and still finds the latest run', () => {
  writeFileSync(path.join(runs, 'latest'), 'my notes');
  const { folder, unlock } = createRunFolder(runs, 'a');
  unlock();
  writeFileSync(path.join(folder, 'run.yaml'), '');
  expect(readFileSync(path.join(runs, 'latest'), 'utf8')).toBe('my notes');
  expect(findRun(runs, 'latest')).toBe(folder);
});

it.each(['link', 'link/below', 'file/below'])('explains a runs folder at %s that cannot be created', (name) => {
  symlinkSync(path.join(runs, 'unmounted/disk'), path.join(runs, 'link'), 'junction');
  writeFileSync(path.join(runs, 'file'), '');
  expect(() => createRunFolder(path.join(runs, name), 'a')).toThrow(/contains a file, or a link whose target/);
});

it('takes a run that was killed before it wrote its run file for a run, and a file for none', () => {
  const { folder, unlock } = createRunFolder(runs, 'a');
  unlock();
  expect(() => refuseOtherFiles(folder)).not.toThrow();
  writeFileSync(path.join(runs, 'b'), '');
  expect(() => refuseOtherFiles(path.join(runs, 'b'))).toThrow('is not a run');
});
