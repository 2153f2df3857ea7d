import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import {
  readRunFile,
  resolveRunFile,
  storedJobOf,
  storeJob,
  writeRunFile,
} from '../../../src/coordinator/config/run-file.ts';

function storedRun() {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-truncated-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const job = resolveRunFile('data: a.txt\nislands: 1\nstop: { steps: 100 }', 'short.yaml', folder);
  storeJob(folder, job);
  writeFileSync(path.join(folder, 'run.id'), '0123456789abcdef\n');
  const file = path.join(folder, 'run.yaml');
  return { folder, file, job, text: readFileSync(file, 'utf8') };
}

it('refuses a stored run file that is cut off after any line', () => {
  const { folder, file, text } = storedRun();
  const lines = text.trimEnd().split('\n');
  expect(lines.length).toBeGreaterThan(10);
  for (let kept = 2; kept < lines.length; kept++) {
    writeFileSync(file, lines.slice(0, kept).join('\n'));
    for (const read of [() => storedJobOf(folder), () => readRunFile(file)])
      expect(read).toThrow(
        expect.objectContaining({ code: 'HELIO-3001', what: `${file} is damaged: its end is missing.` }),
      );
  }
});

it('reports a stored run file without any setting as damaged', () => {
  const { folder, file, text } = storedRun();
  for (const rest of ['', '\n', text.slice(0, 20), text.split('\n')[0]!, '\0'.repeat(text.length)]) {
    writeFileSync(file, rest);
    expect(() => storedJobOf(folder)).toThrow(
      expect.objectContaining({ code: 'HELIO-3001', what: `${file} is damaged: it has no settings.` }),
    );
  }
});

it('reads a stored run file that was edited, or that a release wrote without the comments', () => {
  const { folder, file, job, text } = storedRun();
  writeFileSync(file, `${text.replace('steps: 100', 'steps: 150')}reportTo: [tensorboard]\n`.replaceAll('\n', '\r\n'));
  expect(storedJobOf(folder)).toMatchObject({ islands: 1, stop: { steps: 150 }, reportTo: ['tensorboard'] });
  writeFileSync(file, writeRunFile(job));
  expect(storedJobOf(folder).stop.steps).toBe(100);
});

it('accepts a shortened copy as a new run file', () => {
  const { folder, text } = storedRun();
  const copy = path.join(folder, 'again.yaml');
  writeFileSync(copy, text.slice(0, text.indexOf('\nseed:')));
  expect(readRunFile(copy).job.islands).toBe(1);
});
