import fs, { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, expect, it, onTestFinished, vi } from 'vitest';
import { OPERATIONS } from '../../../src/api/operations.ts';
import { train } from '../../../src/cli/commands/train.ts';
import { readHomes } from '../../../src/coordinator/config/homes-file.ts';
import { readRunFile } from '../../../src/coordinator/config/run-file.ts';
import { readSource } from '../../../src/coordinator/config/source-file.ts';
import { readSiteFile } from '../../../src/energy/provider/site-file.ts';

const KIND = { code: 'HELIO-1011', what: 'site file', where: 'Write one.' } as const;

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-source-'));
afterAll(() => rmSync(folder, { recursive: true }));

it('reads a file as text', () => {
  const file = path.join(folder, 'site.yaml');
  writeFileSync(file, 'name: café\n');
  expect(readSource(file, KIND)).toBe('name: café\n');
});

it('gives a remedy for a missing file and for a folder', () => {
  expect(() => readSource('nowhere.yaml', KIND)).toThrow(
    expect.objectContaining({
      code: 'HELIO-1011',
      message: 'The site file nowhere.yaml cannot be read (ENOENT). Write one.',
    }),
  );
  expect(() => readSource(folder, KIND)).toThrow(/\(EISDIR\)\. Specify a file, not a folder\./);
});

it.each([
  ['a run file', readRunFile, 'HELIO-1001', /The run file nowhere\.yaml .*heliotrope train --help/],
  ['a site file', readSiteFile, 'HELIO-1011', /The site file nowhere\.yaml .*heliotrope provide/],
  ['a homes file', readHomes, 'HELIO-1011', /The homes file nowhere\.yaml .*examples\/homes\.yaml/],
])('%s that is missing is reported with its error code', (_, read: (file: string) => unknown, code, message) => {
  expect(() => read('nowhere.yaml')).toThrow(
    expect.objectContaining({ code, message: expect.stringMatching(message) }),
  );
});

/** A run file whose reads are counted. @returns a function that gives the count */
function countedRunFile(file: string, text: string): () => number {
  writeFileSync(file, text);
  const read = vi.spyOn(fs, 'readFileSync');
  syncBuiltinESMExports();
  onTestFinished(() => {
    read.mockRestore();
    syncBuiltinESMExports();
  });
  return () => read.mock.calls.filter(([each]) => each === file).length;
}

it('train reads its run file once before it starts its processes', async () => {
  const file = path.join(folder, 'trained.yaml');
  const reads = countedRunFile(file, 'data: a.txt\n');
  // The command's signal handlers would outlive the test.
  const on = vi.spyOn(process, 'on').mockReturnThis();
  onTestFinished(() => on.mockRestore());
  // The search for Python is the last step before the processes start.
  const context = { json: true, runs: path.join(folder, 'runs'), environment: { HELIOTROPE_PYTHON: 'missing' } };
  await expect(train(file, { islands: 1, torch: 1 }, context)).rejects.toThrow(/missing does not have both PyTorch/);
  expect(reads()).toBe(1);
});

it('serve reads its run file once, also to warn of keys without effect', async () => {
  const file = path.join(folder, 'served.yaml');
  const reads = countedRunFile(file, 'model: { architecture: external }\nseed: 2\n');
  const stop = new AbortController();
  const events: { readonly kind: string }[] = [];
  const emit = (event: { readonly kind: string }): void => {
    events.push(event);
    if (event.kind === 'awaits-model') stop.abort();
  };
  const context = { runs: path.join(folder, 'runs'), environment: {}, signal: stop.signal, emit, notify: () => {} };
  await OPERATIONS.serve(file, { host: '127.0.0.1', port: 0, lan: false }, context);
  expect(events).toContainEqual({ kind: 'notice', sentence: expect.stringMatching(/^seed has no effect/) });
  expect(reads()).toBe(1);
});
