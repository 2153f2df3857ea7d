import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { downloadStem } from '../../../src/api/schemas/download-name.ts';
import type { ServeLine } from '../../../src/coordinator/report/records.ts';
import { readTitle } from '../../../src/coordinator/run-folder/title-file.ts';
import { openDatabase } from '../../../src/host/community/database.ts';
import { JobLog } from '../../../src/host/community/job-log.ts';
import { JobNames } from '../../../src/host/community/job-names.ts';
import type { JobRecord } from '../../../src/host/community/job-record.ts';
import { JobStore } from '../../../src/host/community/job-store.ts';

it("tells a job's name only to its own providers, and only if it is shared", async () => {
  const folder = mkdtempSync(path.join(tmpdir(), 'job-names-'));
  const database = await openDatabase(folder, undefined);
  onTestFinished(() => database.close().then(() => rmSync(folder, { recursive: true })));
  const store = new JobStore(database.ask);
  for (const [createdMs, id] of ['shared', 'private'].entries()) {
    const job = {
      id,
      createdMs,
      tenant: 'a',
      name: 'Poems',
      stage: 'ended',
      account: id,
      progress: { hasModel: true },
    };
    await store.add({ ...job, sharesName: id === 'shared' } as JobRecord, '', null);
  }
  const names = new JobNames(store);
  const lease = (job: string, tenant = job) => ({ run: { id: `${job}-0a1b2c3d`, host: '' }, tenant });
  expect(await names.titlesFor([lease('shared'), lease('private'), lease('no-job')])).toEqual({
    'shared-0a1b2c3d': 'Poems',
    'private-0a1b2c3d': null,
  });
  expect(await names.titlesFor([lease('shared', 'another key')])).toEqual({});
  expect([await names.modelsNamed('a', 'Poems'), await names.modelsNamed('b', 'Poems')]).toEqual([
    ['private', 'shared'],
    [],
  ]);

  // The run of an earlier version.
  mkdirSync(path.join(folder, 'private'));
  await names.titleRuns(folder);
  expect(readTitle(path.join(folder, 'private'))).toBe('Poems');
});

it.each([
  ['../a/"b"; $(c)', 'a-b-c'],
  ['--help', 'help'],
  ['☀️', 'job-1'],
  ['𠮷'.repeat(60), '𠮷'.repeat(50)],
])('makes a plain file name of %s', (title, stem) => expect(downloadStem('job-1', title)).toBe(stem));

it("logs a machine's day by its name, and the protocol as details", () => {
  const island = 'attic-0a1b2c-1';
  const record = (fields: object) => ({ kind: 'record', record: { atS: 0, reason: 'why', ...fields } }) as ServeLine;
  const lines: ServeLine[] = [
    ...['joining', 'training', 'training', 'away', 'training'].map((status) =>
      record({ kind: 'island', island, status }),
    ),
    { kind: 'notice', sentence: 'the codec is fixed', isDetail: true },
    { kind: 'notice', sentence: `islands.txt was read by ${island}.` },
    record({ kind: 'phase', phase: 'concluding' }),
    record({ kind: 'island', island, status: 'gone' }),
  ];
  const log = new JobLog();
  const shown = lines.flatMap((line) => log.entriesOf('job', line)).filter(({ level }) => level !== 'detail');
  expect(shown.map(({ text }) => text)).toEqual([
    'The machine attic is loading the model.',
    'The machine attic is training.',
    'The machine attic has paused.',
    'The machine attic is training again.',
    'islands.txt was read by attic.',
  ]);
});

it("logs steps in the count of the job's progress", () => {
  const log = new JobLog();
  const entries = [
    { kind: 'merge', runStep: 10, mergedSteps: 21 },
    { kind: 'merge', runStep: 20, mergedSteps: 39 },
    { kind: 'rollback', fromStep: 20, toStep: 10, mergedSteps: 21, islands: [], reason: 'why' },
  ].flatMap((record) => log.entriesOf('job', { kind: 'record', record } as unknown as ServeLine));
  expect(entries[0]!.text).toContain('returns from step 39 to step 21');
  expect([0, 5, 10].map((step) => log.stepAt('job', step))).toEqual(['0', '10', '21']);
});

it('does not log a pause of a machine that starts on standby', () => {
  const log = new JobLog();
  const entries = ['joining', 'away', 'training', 'away', 'training'].flatMap((status) => {
    const record = { kind: 'island', island: 'attic-0a1b2c-1', status, atS: 0, reason: 'why' };
    return log.entriesOf('job', { kind: 'record', record } as ServeLine);
  });
  expect(entries.filter(({ level }) => level !== 'detail').map(({ text }) => text)).toEqual([
    'The machine attic is loading the model.',
    'The machine attic is ready and is waiting to train.',
    'The machine attic is training.',
    'The machine attic has paused.',
    'The machine attic is training again.',
  ]);
});
