import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, expect, it, vi } from 'vitest';
import { type OpenedRun, openRun, type RunOrigin } from '../../../../src/coordinator/run/lifecycle/open-run.ts';
import { trustedFiles } from '../../../../src/data/loading/data-files.ts';
import { tokenizerOf } from '../../../../src/data/loading/preparation.ts';
import { openOwnText, openRunText } from '../../../../src/data/loading/run-data.ts';
import { idOf } from '../../../../src/data/token-stream.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-reader-'));
vi.stubEnv('HELIOTROPE_HOME', path.join(folder, 'home'));
afterAll(() => {
  vi.unstubAllEnvs();
  rmSync(folder, { recursive: true });
});

const file = path.join(folder, 'run.yaml');
writeFileSync(file, JSON.stringify({ data: 'a.txt', model: { layers: 1, width: 16, heads: 2 }, context: 4 }));
writeFileSync(path.join(folder, 'a.txt'), Array.from({ length: 40 }, (_, i) => `line ${i}\r\n`).join(''));
const NEW: RunOrigin = { kind: 'file', file, runs: path.join(folder, 'runs') };
const options = { cache: path.join(folder, 'tokens'), onProgress: () => {} };

async function open(origin: RunOrigin) {
  const { prepared, folder: run, unlock } = (await openRun(origin)) as OpenedRun;
  unlock();
  const { job, preparation, dataFolder, notices } = prepared;
  if (preparation.kind !== 'text') throw new TypeError('not text');
  const files = trustedFiles(job, dataFolder);
  const { tokens } = (await openRunText(job, preparation, files, options)).training({ index: 0, count: 1 });
  const text = tokenizerOf(preparation).decode([...tokens.read(0, tokens.length)].map(idOf));
  return { run, job, preparation, files, text, notices: notices.filter((notice) => notice.includes('CRLF')) };
}

it('a run keeps the text reader that it began with, and reports on its data once', async () => {
  const begun = await open(NEW);
  expect(begun.text).toMatch(/^line 0\nline 1\n/);
  expect(begun.notices).toEqual([expect.stringContaining('40 lines')]);
  expect(await open({ kind: 'resume', folder: begun.run })).toMatchObject({ text: begun.text, notices: [] });

  // The folder of a run of the first release has no such file.
  rmSync(path.join(begun.run, 'preparation.json'));
  expect((await open({ kind: 'resume', folder: begun.run })).text).toMatch(/^line 0\r\nline 1\r\n/);
});

it('an island reports on the text of its owner, and refuses a reader that it lacks', async () => {
  const { job, preparation, files } = await open(NEW);
  const said: string[] = [];
  await openOwnText(job, preparation, files, options, (notice) => said.push(notice));
  expect(said).toEqual([expect.stringContaining('40 lines')]);
  await expect(openOwnText(job, { ...preparation, reader: 99 }, files, options)).rejects.toThrow(/reader 99/);
});
