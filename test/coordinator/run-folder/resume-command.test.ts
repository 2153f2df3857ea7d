import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { type Hosting, writeHosting } from '../../../src/coordinator/run-folder/hosting-file.ts';
import { openingCommand, resumeCommand } from '../../../src/coordinator/run-folder/resume-command.ts';

/** A run folder as its last host left it. */
function folderOf({ hosting, islands = false }: { hosting?: Hosting; islands?: boolean }): string {
  const folder = path.join(mkdtempSync(path.join(tmpdir(), 'heliotrope-resume-')), 'sun');
  onTestFinished(() => rmSync(path.dirname(folder), { recursive: true }));
  mkdirSync(folder);
  vi.stubEnv('HELIOTROPE_RUNS', path.dirname(folder));
  onTestFinished(() => void vi.unstubAllEnvs());
  if (islands) mkdirSync(path.join(folder, 'islands'));
  if (hosting !== undefined) writeHosting(folder, hosting);
  return folder;
}

it('the resume command matches how the run was started', () => {
  expect(resumeCommand(folderOf({ islands: true }))).toBe('heliotrope train --resume sun');
  expect(resumeCommand(folderOf({}))).toBe('heliotrope serve --resume sun');
  // A multi-run host resumes live runs on restart, and others on request.
  expect(resumeCommand(folderOf({ hosting: { stage: 'live' } }))).toBe('heliotrope serve');
  for (const stage of ['paused', 'over'] as const)
    expect(resumeCommand(folderOf({ hosting: { stage } }))).toBe('heliotrope runs resume sun');
});

it('names a run outside the runs folder by its path, since its name could select another run', () => {
  const folder = folderOf({});
  vi.stubEnv('HELIOTROPE_RUNS', 'runs');
  expect(resumeCommand(folder)).toBe(`heliotrope serve --resume ${folder}`);
  expect(openingCommand(folder)).toBe(`heliotrope serve --resume ${folder} --host 0.0.0.0`);
});

it('the command that opens a host to the network keeps a multi-run host multi-run', () => {
  expect(openingCommand(folderOf({}))).toBe('heliotrope serve --resume sun --host 0.0.0.0');
  expect(openingCommand(folderOf({ hosting: { stage: 'live' } }))).toBe('heliotrope serve --host 0.0.0.0');
});

it.each([
  ['127.0.0.1', '--host 0.0.0.0'],
  ['0.0.0.0', '--host 0.0.0.0 --announce ADDRESS'],
  ['::', '--host :: --announce ADDRESS'],
])('a host on %s whose links name localhost is advised to use %s', (host, options) => {
  expect(openingCommand(folderOf({}), host)).toBe(`heliotrope serve --resume sun ${options}`);
});
