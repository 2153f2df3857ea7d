import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  rmSync,
  statSync,
  truncateSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { resolveRunFile } from '../../../src/coordinator/config/run-file.ts';
import { DiskQuota } from '../../../src/energy/provider/run-state/disk-quota.ts';
import { ProviderRun } from '../../../src/energy/provider/run-state/provider-run.ts';
import { readRunHistory } from '../../../src/energy/provider/run-state/run-history.ts';
import { forgetIsland } from '../../../src/energy/provider/setup/forget-island.ts';
import { parseSite } from '../../../src/energy/site/site-file.ts';
import type { Receipt } from '../../../src/exchange/protocol/receipts.ts';
import { piecesIn } from '../../../src/island/node/data/piece-files.ts';
import { writeSafetensors } from '../../../src/ml/tensor/safetensors-file.ts';
import { HelioError } from '../../../src/util/errors.ts';

const jobOf = (model: object) =>
  resolveRunFile(JSON.stringify({ data: 'a.txt', model, stop: { steps: 500 } }), 'a.yaml', '.');
const SMALL = jobOf({ width: 16, layers: 1, heads: 2 });
const RUN = 'novel-0000000a';
const KEPT = ['audit.jsonl', 'example-privacy.safetensors', 'model/model.safetensors', 'receipts.jsonl', 'result-a/x'];

function home(diskGB: number) {
  const state = mkdtempSync(path.join(tmpdir(), 'heliotrope-quota-'));
  onTestFinished(() => rmSync(state, { recursive: true }));
  /** A sparse file. */
  const put = (name: string, gigabytes = 0, ageDays = 0): string => {
    const file = path.resolve(state, name);
    mkdirSync(path.dirname(file), { recursive: true });
    writeFileSync(file, '');
    truncateSync(file, 1e9 * gigabytes);
    const at = new Date(Date.now() - ageDays * 86_400_000);
    utimesSync(file, at, at);
    return file;
  };
  const site = parseSite(
    `location: { latitudeDeg: 48, longitudeDeg: 8 }\npolicy: { mode: always }\nmachine: { diskGB: ${diskGB} }`,
    'site.yaml',
  );
  const folderOf = (run: string, name = 'home'): string => path.join(state, 'islands', `${run}-${name}`);
  const environment = { HELIOTROPE_HOME: state };
  const start = (name = 'home', island = name) =>
    new ProviderRun({
      site: { ...site, name },
      host: 'lab:7420',
      name: 'novel',
      cacheBytes: 4e9,
      folderOf: (run) => folderOf(run, island),
      environment,
      say() {},
    });
  const files = (folder: string): readonly string[] =>
    readdirSync(path.resolve(state, folder), { recursive: true, encoding: 'utf8' })
      .filter((file) => statSync(path.resolve(state, folder, file)).isFile() && !file.endsWith('.provider'))
      .sort();
  return { state, put, start, files, folderOf, history: () => readRunHistory(path.join(state, 'site')) };
}

it('cleans up a finished run but for its receipts, results and ledgers, and keeps one that was only left', () => {
  const { put, start, files, folderOf, history } = home(60);
  const folder = folderOf(RUN);
  for (const name of [...KEPT, 'checkpoint-000001.safetensors', 'tokens/a.bin']) put(path.join(folder, name));
  put(path.join(piecesIn(folder), 'piece'));
  for (const ending of ['interrupted', 'finished']) {
    expect(files(folder)).toHaveLength(KEPT.length + 3);
    const run = start();
    run.begin(RUN, SMALL);
    for (const fragment of [0, 1]) run.merged({ fragment, steps: 20 } as Receipt);
    run.end(ending);
  }
  expect(files(folder)).toEqual(KEPT);
  expect(history()).toMatchObject([{ run: RUN, totalSteps: 500, updates: 4, steps: 40, ending: 'finished' }]);
});

it('cleans up a run that ended while the machine was off, but keeps personalized layers', () => {
  const { put, start, files, folderOf, history } = home(60);
  const first = start();
  first.begin(RUN, SMALL);
  first.end('interrupted');
  put(path.join(folderOf(RUN), 'checkpoint-1.safetensors'));
  writeSafetensors(path.join(folderOf(RUN), 'checkpoint-2.safetensors'), new Map(), { personal: '["head"]' });
  start().end(new HelioError('HELIO-4003', 'The run novel has ended.', '', { subcode: 'run-ended' }));
  expect(files(folderOf(RUN))).toEqual(['checkpoint-2.safetensors']);
  expect(history()[0]!.ending).toBe('finished');
});

it('makes room by deleting the least recently used state of its own, and nothing else', () => {
  const { put, start, files } = home(10);
  const base = (digit: string): string => `bases/${digit.repeat(64)}.safetensors`;
  put('islands/old-0000000b-home/checkpoint-1.safetensors', 3, 9);
  put(base('1'), 4, 5);
  put('leases/l1/1/checkpoint-1.safetensors', 2, 7);
  const kept = [
    [base('2'), 4, 2],
    ['islands/new-0000000c-home/checkpoint-1.safetensors', 3, 1],
    [`islands/${RUN}-home/checkpoint-1.safetensors`, 0, 90],
    ['islands/old-0000000b-home/receipts.jsonl', 0, 90],
    ['islands/old-0000000b-ward/checkpoint-1.safetensors', 5, 90],
    ['leases/l1/1/island.key', 0, 90],
    ['privacy/ledger.json', 0, 90],
  ] as const;
  for (const [name, gigabytes, ageDays] of kept) put(name, gigabytes, ageDays);
  const run = start();
  run.begin(RUN, SMALL);
  run.end('interrupted');
  expect(run.cacheBytes).toBe(1e9);
  expect(files('.')).toEqual([...kept.map(([name]) => name), 'site/runs.json'].sort());
});

it('counts, cleans and uninstalls the folders of its earlier names, but not those of other islands', () => {
  const { state, put, start, files, folderOf } = home(10);
  const names = [`${RUN}-home`, `${RUN}-named-by-flag`, 'old-0000000b-home', `${RUN}-ward`];
  for (const name of names) {
    put(`islands/${name}/checkpoint-1.safetensors`, 2, name.startsWith('old') ? 40 : 1);
    put(`islands/${name}/receipts.jsonl`);
  }
  const join = (run: ProviderRun, id: string, ending: string): void => {
    run.begin(id, SMALL);
    run.end(ending);
  };
  const withCheckpoints = () => names.filter((name) => files(`islands/${name}`).includes('checkpoint-1.safetensors'));
  join(start('home', 'named-by-flag'), RUN, 'interrupted');
  put('islands/old-0000000b-home/checkpoint-1.safetensors', 2, 40);
  expect(new DiskQuota(state, 'attic').usedBytes).toBe(6e9);
  join(start('attic'), RUN, 'interrupted');
  expect(withCheckpoints()).toEqual(names.filter((name) => !name.startsWith('old')));
  join(start('attic'), RUN, 'finished');
  expect(withCheckpoints()).toEqual([`${RUN}-ward`]);
  for (const name of names) expect(files(`islands/${name}`)).toContain('receipts.jsonl');
  expect(forgetIsland(state, 'attic').folders).toBe(1);
  expect(files(folderOf(RUN, 'ward'))).toHaveLength(2);
});

it("evicts the last run's base before it downloads a base that does not fit beside it", () => {
  const { put, start, files } = home(10);
  put(`bases/${'1'.repeat(64)}.safetensors`, 6, 1);
  const { baseCache } = start();
  baseCache.makeRoom(2e9);
  expect(files('bases')).toHaveLength(1);
  baseCache.makeRoom(4e9);
  expect(files('bases')).toEqual([]);
});

it('refuses a run that cannot fit, before its download', () => {
  // 300 million parameters, which take 4.8 GB in each checkpoint.
  const large = jobOf({ architecture: 'gpt2', width: 1_024, layers: 24, heads: 16 });
  expect(() => home(10).start().review(large)).toThrow(
    /needs up to 2\d(\.\d)? GB of disk space, but this machine allows 10/,
  );
  home(60).start().review(large);
});
