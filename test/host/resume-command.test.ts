import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { type Hosting, writeHosting } from '../../src/run/folder/hosting-file.ts';
import { openingCommand, resumeCommand } from '../../src/run/folder/resume-command.ts';

/** The folder of a run, as whoever hosted it left it. */
function folderOf({ hosting, islands = false }: { hosting?: Hosting; islands?: boolean }): string {
  const folder = path.join(mkdtempSync(path.join(tmpdir(), 'heliotrope-resume-')), 'sun');
  onTestFinished(() => rmSync(path.dirname(folder), { recursive: true }));
  mkdirSync(folder);
  if (islands) mkdirSync(path.join(folder, 'islands'));
  if (hosting !== undefined) writeHosting(folder, hosting);
  return folder;
}

it('a run is gone on with by the command that suits how it was begun', () => {
  expect(resumeCommand(folderOf({ islands: true }))).toBe('heliotrope train --resume sun');
  expect(resumeCommand(folderOf({}))).toBe('heliotrope serve --resume sun');
  // Of a host of many runs: it goes on with what was under way, and takes up what was not.
  expect(resumeCommand(folderOf({ hosting: { stage: 'live' } }))).toBe('heliotrope serve');
  for (const stage of ['paused', 'over'] as const)
    expect(resumeCommand(folderOf({ hosting: { stage } }))).toBe('heliotrope run resume sun');
});

it('what opens a host to other machines does not make a host of one run of a host of many', () => {
  expect(openingCommand(folderOf({}))).toBe('heliotrope serve --resume sun --host 0.0.0.0');
  expect(openingCommand(folderOf({ hosting: { stage: 'live' } }))).toBe('heliotrope serve --host 0.0.0.0');
});
