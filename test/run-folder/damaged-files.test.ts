import { globSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { savedLogin } from '../../src/client/login.ts';
import { readPlacement } from '../../src/host/new-run/placement-file.ts';
import { lastServed } from '../../src/listener/addresses.ts';
import { readHostAddress } from '../../src/listener/host-address.ts';
import { readBatteryAccount } from '../../src/provider/energy-log/battery-account.ts';
import { readOverride } from '../../src/provider/inputs/manual-override.ts';
import { MergedWork } from '../../src/provider/overview/daily-counts.ts';
import { readRunHistory, saveRunRecord } from '../../src/provider/run-state/run-history.ts';
import { installedService } from '../../src/provider/setup/install-service.ts';
import { readRecipients } from '../../src/run/result/result-downloads.ts';
import { readStoredCosts } from '../../src/run-folder/costs-file.ts';
import { simulationOf } from '../../src/run-folder/folder-simulation.ts';
import { readHosting } from '../../src/run-folder/hosting-file.ts';
import { readPreparationFile } from '../../src/run-folder/preparation-file.ts';
import { blobStoreUrlOf, openStores } from '../../src/run-folder/stores.ts';
import { readStoredSummary } from '../../src/run-folder/summary-file.ts';
import { unpack } from '../compat/release-data.ts';
import { fixturesOf, RELEASES } from '../compat/releases.ts';

function folderWith(name?: string, content = ''): string {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-damaged-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  if (name !== undefined) writeFileSync(path.join(folder, name), content);
  return folder;
}

/** Each record, with its reader and valid JSON that the reader cannot use. */
const RECORDS: readonly (readonly [string, (folder: string) => unknown, unknown])[] = [
  ['summary.json', readStoredSummary, { status: 'done', validationLoss: {} }],
  ['preparation.json', readPreparationFile, { kind: 'table' }],
  ['stores.json', blobStoreUrlOf, { store: 5432 }],
  ['hosting.json', readHosting, { stage: 'failed' }],
  ['placement.json', readPlacement, {}],
  ['served.json', lastServed, { run: 'a', addresses: [], secure: false }],
  ['address.json', readHostAddress, { secure: false, listens: { host: '::', port: '80' } }],
  ['recipients.json', readRecipients, [1]],
  ['service.json', installedService, { files: 'a' }],
  ['login.json', (folder) => savedLogin({ HELIOTROPE_HOME: folder }), { url: 'https://example.org' }],
];
const DAMAGE = ['', '{"token": "secret', '\0\0\0\0', 'null', '7'];

describe.each(RECORDS)('%s', (name, read, unusable) => {
  it('is undefined if it is missing', () => expect(read(folderWith())).toBeUndefined());

  it.each([...DAMAGE, JSON.stringify(unusable)])('is refused and left unchanged if it contains %j', (content) => {
    const folder = folderWith(name, content);
    const file = path.join(folder, name);
    expect(() => read(folder)).toThrow(expect.objectContaining({ code: 'HELIO-3001' }));
    expect(() => read(folder)).toThrow(`${file} is damaged: `);
    expect(() => read(folder)).not.toThrow('secret');
    expect(readFileSync(file, 'utf8')).toBe(content);
  });

  it('is refused if it cannot be read', () => {
    const folder = folderWith();
    mkdirSync(path.join(folder, name));
    expect(() => read(folder)).toThrow(`read ${path.join(folder, name)}`);
  });
});

describe('a damaged file', () => {
  it('does not give a PostgreSQL run a new SQLite store', async () => {
    const folder = folderWith('stores.json', '{"store": "postgres://');
    await expect(openStores({ store: undefined, blobs: undefined }, folder, 'run')).rejects.toThrow('--store');
    expect(readdirSync(folder)).toEqual(['stores.json']);
  });

  it('does not make simulated homes look real', () =>
    expect(simulationOf({ folder: folderWith('homes.json', '{') })?.kind).toBe('homes'));

  it.each<[string, (folder: string, say: (notice: string) => void) => unknown]>([
    ['control.json', readOverride],
    ['energy/battery.json', readBatteryAccount],
    ['merged-work.json', (folder, say) => new MergedWork(folder, 'UTC', say)],
  ])('is reported if work continues without it: %s', (name, read) => {
    const folder = folderWith();
    const notices: string[] = [];
    read(folder, (notice) => notices.push(notice));
    mkdirSync(path.join(folder, 'energy'));
    writeFileSync(path.join(folder, name), '{');
    read(folder, (notice) => notices.push(notice));
    expect(notices).toEqual([expect.stringContaining(`${path.join(folder, name)} is damaged`)]);
  });

  it('is kept when a history starts again', () => {
    const folder = folderWith('runs.json', '[{"run": "earlier"');
    const counts = { totalSteps: 1, startedMs: 0, lastMs: 0, updates: 0, steps: 0 };
    saveRunRecord(folder, { run: 'new', host: 'a:1', purpose: '', ending: null, ...counts });
    expect(readRunHistory(folder).map(({ run }) => run)).toEqual(['new']);
    expect(readFileSync(path.join(folder, 'runs.json.damaged'), 'utf8')).toBe('[{"run": "earlier"');
  });

  it('is listed as such beside the other runs, and is written again by a resume', async () => {
    const { at, json, warm } = unpack(RELEASES.at(-1)!.commit);
    const { steps } = readStoredSummary(at('runs/finished'))!;
    writeFileSync(at('runs/finished/summary.json'), '{"status":');
    expect(await json(['runs'])).toEqual(
      expect.arrayContaining([
        expect.objectContaining({ name: 'finished', status: 'damaged' }),
        expect.objectContaining({ name: 'interrupted', status: 'interrupted' }),
      ]),
    );
    await expect(json(['status', 'finished'])).rejects.toThrow('summary.json is damaged');
    const resumed = warm(['train', '--resume', 'finished']);
    await resumed.done;
    expect(resumed.stderr()).toContain('summary.json is damaged: it is not JSON. It is written again');
    expect(readStoredSummary(at('runs/finished'))).toMatchObject({ status: 'finished', steps });
  });
});

describe('the files of earlier releases', () => {
  const readers = new Map([...RECORDS.map(([name, read]) => [name, read] as const), ['costs.json', readStoredCosts]]);
  readers.delete('stores.json');
  const archives = RELEASES.flatMap(({ commit }) =>
    globSync('*.tar.gz', { cwd: fixturesOf(commit) }).map((archive) => [commit, archive]),
  );

  it.each(archives)('are read with all their fields: %s %s', (commit, archive) => {
    const { at, text } = unpack(commit, archive);
    const files = globSync(['**/*.json', '**/.{host,market}/*.json'], { cwd: at('.') }).filter((file) =>
      readers.has(path.basename(file)),
    );
    expect(files.length).toBeGreaterThan(0);
    for (const file of files)
      expect(readers.get(path.basename(file))!(path.dirname(at(file))), file).toEqual(JSON.parse(text(file)));
  });
});
