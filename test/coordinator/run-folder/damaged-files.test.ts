import { globSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { z } from 'zod';
import { savedLogin } from '../../../src/api/client/login.ts';
import { earlierCosts } from '../../../src/coordinator/run/lifecycle/costs.ts';
import { readRecipients } from '../../../src/coordinator/run/result/result-downloads.ts';
import { findingsIn } from '../../../src/coordinator/run/verification/findings-file.ts';
import { adminTokenOf } from '../../../src/coordinator/run-folder/admin-token.ts';
import { readStoredCosts } from '../../../src/coordinator/run-folder/costs-file.ts';
import { simulationOf } from '../../../src/coordinator/run-folder/folder-simulation.ts';
import { readHosting } from '../../../src/coordinator/run-folder/hosting-file.ts';
import { issuedIn, recordInvitation } from '../../../src/coordinator/run-folder/invitations-file.ts';
import { readMembers } from '../../../src/coordinator/run-folder/members-file.ts';
import { readPreparationFile } from '../../../src/coordinator/run-folder/preparation-file.ts';
import { readRunId } from '../../../src/coordinator/run-folder/run-identity.ts';
import { runKeyOf, runPublicKeyOf } from '../../../src/coordinator/run-folder/run-key.ts';
import { findSecrets, separateSecrets } from '../../../src/coordinator/run-folder/run-secrets.ts';
import { blobStoreUrlOf, openStores } from '../../../src/coordinator/run-folder/stores.ts';
import { readStoredSummary } from '../../../src/coordinator/run-folder/summary-file.ts';
import { readPartFile } from '../../../src/data/preparation/part-file.ts';
import { normalizeFile } from '../../../src/data/text/normalize-file.ts';
import { RecordIndex } from '../../../src/data/text/record-index.ts';
import type { TextFile } from '../../../src/data/text/text-file.ts';
import { tokenizePassages } from '../../../src/data/text/tokenized-text.ts';
import { thisSystem } from '../../../src/energy/meters/machine/system.ts';
import { readBatteryAccount } from '../../../src/energy/provider/energy-log/battery-account.ts';
import { EnergyLogFile } from '../../../src/energy/provider/energy-log/log-file.ts';
import { GpuPower } from '../../../src/energy/provider/gpu/power-cap.ts';
import { DataMeter } from '../../../src/energy/provider/inputs/data-usage.ts';
import { readOverride } from '../../../src/energy/provider/inputs/manual-override.ts';
import { MergedWork } from '../../../src/energy/provider/overview/daily-counts.ts';
import { readRunHistory, saveRunRecord } from '../../../src/energy/provider/run-state/run-history.ts';
import { installedService } from '../../../src/energy/provider/setup/install-service.ts';
import { readMemory, readSiteStatus } from '../../../src/energy/provider/status-file.ts';
import { gridOperatorSchema } from '../../../src/energy/site/grid-operator-schema.ts';
import { Feed } from '../../../src/energy/sources/feed.ts';
import { GridOperator } from '../../../src/energy/sources/grid-operator.ts';
import { Grants } from '../../../src/host/auth/grants.ts';
import { lastServed } from '../../../src/host/listener/addresses.ts';
import { readHostAddress } from '../../../src/host/listener/host-address.ts';
import { readPlacement } from '../../../src/host/new-run/placement-file.ts';
import { answeredIn, readAnswered } from '../../../src/island/node/federation/answer-log.ts';
import { AuditFile } from '../../../src/island/node/federation/audit-log.ts';
import { BaseCache } from '../../../src/island/node/storage/base-cache.ts';
import { bytesOf, writeFileAtomic } from '../../../src/util/files.ts';
import { unpack } from '../../compat/release-data.ts';
import { fixturesOf, RELEASES } from '../../compat/releases.ts';

function folderWith(name?: string, content = ''): string {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-damaged-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  if (name !== undefined) writeFileAtomic(path.join(folder, name), content);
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
  ['secrets.json', (folder) => (findSecrets(folder) === folder ? undefined : 'elsewhere'), { id: '../a', runs: '' }],
  ['checks.json', (folder) => findingsIn(folder).basis || undefined, { islands: [] }],
  ['limit.json', (folder) => (new BaseCache(folder).maxBytes === 40e9 ? undefined : 'set'), { maxBytes: '8' }],
  ['run.id', readRunId, 'g123abcd'],
  ['audit.jsonl', (folder) => void new AuditFile(path.join(folder, 'audit.jsonl'), Date.now), { hash: 5 }],
];
const DAMAGE = ['', '{"token": "hunter2', '\0\0\0\0', 'null', '7'];

describe.each(RECORDS)('%s', (name, read, unusable) => {
  it('is undefined if it is missing', () => expect(read(folderWith())).toBeUndefined());

  it.each([...DAMAGE, JSON.stringify(unusable)])('is refused and left unchanged if it contains %j', (content) => {
    const folder = folderWith(name, content);
    const file = path.join(folder, name);
    expect(() => read(folder)).toThrow(expect.objectContaining({ code: 'HELIO-3001' }));
    expect(() => read(folder)).toThrow(`${file} is damaged: `);
    expect(() => read(folder)).not.toThrow('hunter2');
    expect(readFileSync(file, 'utf8')).toBe(content);
  });

  it('is refused if it cannot be read', () => {
    const folder = folderWith();
    mkdirSync(path.join(folder, name));
    expect(() => read(folder)).toThrow(`read ${path.join(folder, name)}`);
  });
});

type Say = (notice: string) => void;
const ONE_GPU = { ...thisSystem, run: async () => 'GPU-0, 0, 100, 350, 350, Enabled' };
const PRICES = {
  name: 'prices',
  about: 'a',
  ask: async () => [],
  parse: (answer: unknown) => z.array(z.number()).parse(answer),
};
const OPERATOR = {
  kind: 'openadr-3',
  baseUrl: 'https://vtn.example.org',
  program: 'a',
  clientId: { text: 'a' },
  clientSecret: { text: 'b' },
};

/** Each file without which work continues, with its reader and valid JSON that the reader cannot use. */
const REPLACEABLE: readonly (readonly [string, (folder: string, say: Say) => unknown, unknown])[] = [
  ['costs.json', earlierCosts, { startedAt: 5 }],
  ['members.json', readMembers, [1]],
  ['0.json', (folder, say) => readPartFile(path.join(folder, '0'), say), { key: '', index: {}, hashes: [], ends: 1 }],
  ['.host/0123456789.json', (folder, say) => new Grants(folder, undefined, say).list(), { id: '0123456789' }],
  ['control.json', readOverride, { kind: 'stop', untilMs: null }],
  ['standing.json', readSiteStatus, { site: 5 }],
  ['memory.json', readMemory, { isOn: 'yes' }],
  ['data.json', (folder, say) => new DataMeter(folder, Date.now, say), { month: '2026-06', bytes: '1' }],
  ['gpu-limits.json', (folder, say) => GpuPower.open({ folder, say, machineW: 400, system: ONE_GPU }), { 0: '350' }],
  ['merged-work.json', (folder, say) => new MergedWork(folder, 'UTC', say), { '2026-06-01': 1 }],
  ['energy/battery.json', readBatteryAccount, []],
  ['energy/open.json', (folder, say) => new EnergyLogFile(folder, undefined, say), { account: null, record: {} }],
  ['energy/runs/a-b.json', (folder, say) => new EnergyLogFile(folder, undefined, say).begin('a', 'b', 0), {}],
  [
    'prices.json',
    (cacheFolder, say) => new Feed(PRICES, { cacheFolder, say, env: {}, nowMs: Date.now, random: Math.random }),
    { about: 'a', kept: { fromMs: 0, toMs: 1, fetchedMs: 0, answer: 'no list' } },
  ],
  [
    'grid-operator.json',
    (cacheFolder, say) =>
      new GridOperator(gridOperatorSchema.parse(OPERATOR), {
        cacheFolder,
        say,
        env: {},
        nowMs: Date.now,
        random: Math.random,
      }),
    { about: 'a', events: {} },
  ],
];

describe.each(REPLACEABLE)('%s', (name, read, unusable) => {
  it('needs no notice if it is missing', () => read(folderWith(), expect.unreachable));

  it.each([...DAMAGE, JSON.stringify(unusable)])('is reported once if it contains %j', async (content) => {
    const [folder, notices] = [folderWith(name, content), [] as string[]];
    await read(folder, (notice) => notices.push(notice));
    expect(notices).toEqual([expect.stringContaining(`${path.join(folder, name)} is damaged: `)]);
    expect(notices[0]).not.toContain('hunter2');
  });
});

describe('invitations.jsonl', () => {
  const line = JSON.stringify({ id: 'a', uses: 1, expiresAt: 9, checked: 0.5, isRevoked: true });

  it.each(['7', '{}', line.slice(3), line.replace('true', '"yes"'), line.replace('uses"', 'uses'), '\0'.repeat(4_096)])(
    'is refused with a damaged line (%#)',
    (damaged) =>
      expect(() => issuedIn(folderWith('invitations.jsonl', `${line}\n${damaged}\n`))).toThrow('is damaged: line 2'),
  );

  it('keeps the invitation that follows a torn write', () => {
    for (const torn of [...Array.from(line, (_, length) => line.slice(0, length)), '\0'.repeat(80)]) {
      const folder = folderWith('invitations.jsonl', torn);
      recordInvitation(folder, { id: 'b', uses: 1, expiresAt: 9, by: 'invite', checked: 1 });
      expect([...issuedIn(folder).values()]).toMatchObject([{ id: 'b', checked: 1 }]);
    }
  });
});

describe('a damaged cache of text', () => {
  const lines = Array.from({ length: 9 }, (_, i) => `record ${i}`);
  const tokenizer = {
    vocabularySize: 256,
    endOfText: 0,
    before: [],
    after: [],
    encode: (text: string) => [...Buffer.from(text)],
  };
  const passages = { bytes: 1, documents: () => lines.map((text) => ({ text })) };

  it.each<[string, (cache: string, text: TextFile) => unknown]>([
    ['converted copy', (cache, text) => readFileSync(normalizeFile(text, cache).file, 'utf8')],
    [
      'tokens',
      (folder) => {
        const { tokens, documents } = tokenizePassages(tokenizer as never, passages as never, {
          folder,
          key: 'k',
          memoryBytes: 0,
        });
        onTestFinished(() => tokens.close?.());
        return [tokens.read(0, tokens.length), documents];
      },
    ],
    [
      'record index',
      (cache, text) => {
        const file = { ...text, bytes: bytesOf(text.file), documents: lines.length };
        return new RecordIndex(
          [{ file, read: (text: string) => ({ text }) }] as never,
          true,
          path.join(cache, 'a.index'),
        ).keys;
      },
    ],
  ])('is rebuilt, and gives the same data: %s', (_, read) => {
    const text = { file: path.join(folderWith('a.txt', lines.join('\r\n')), 'a.txt'), name: 'a.txt' };
    const cache = folderWith();
    const intact = read(cache, text);
    expect(readdirSync(cache)).not.toEqual([]);
    for (const file of readdirSync(cache).map((name) => path.join(cache, name)))
      for (const damage of [() => '', (bytes: Buffer) => bytes.subarray(0, -24), () => '[]']) {
        writeFileSync(file, damage(readFileSync(file)));
        expect(read(cache, text), file).toEqual(intact);
      }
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

  it('pauses a provider, whose owner may have asked for that', () =>
    expect(readOverride(folderWith('control.json', '{"kind":"pau'))).toEqual({ kind: 'pause', untilMs: null }));

  it("is never a run's token, and does not replace the real one", () => {
    for (const content of ['', 'abc', '\0'.repeat(32)])
      expect(() => adminTokenOf(folderWith('run.admin', content))).toThrow('run.admin is damaged');
    const folder = path.join(folderWith(), 'run');
    mkdirSync(folder);
    separateSecrets(folder);
    const token = adminTokenOf(folder);
    writeFileSync(path.join(folder, 'run.admin'), '');
    separateSecrets(folder);
    expect(adminTokenOf(folder)).toBe(token);
  });

  it('is no public key, and is written again from the private one', async () => {
    const folder = path.join(folderWith(), 'run');
    mkdirSync(folder);
    const secrets = separateSecrets(folder);
    const { publicKey } = await runKeyOf(folder);
    writeFileSync(path.join(folder, 'run.pub'), '');
    await runKeyOf(folder);
    rmSync(secrets, { recursive: true });
    expect(await runPublicKeyOf(folder)).toBe(publicKey);
    writeFileSync(path.join(folder, 'run.pub'), publicKey.slice(0, 20));
    await expect(runPublicKeyOf(folder)).rejects.toThrow('run.pub is damaged');
  });

  it.each(['{"epsilon":0.', '7', '{}', '{"epsilon":"1"}', '{"epsilon":-1}'])(
    'is no unspent privacy budget: %s',
    (line) =>
      expect(() => readAnswered(answeredIn(folderWith('answered.jsonl', `{"epsilon":1}\n${line}\n`)))).toThrow(
        'answered.jsonl is damaged: line 2',
      ),
  );

  it('can be revoked if it is a token', () => {
    const grants = new Grants(folderWith('.host/0123456789.json'));
    expect([grants.revoke('0123456789'), grants.revoke('0123456789')]).toEqual([true, false]);
  });

  it('is kept when a history starts again', () => {
    const folder = folderWith('runs.json', '[{"run": "earlier"');
    const counts = { totalSteps: 1, startedMs: 0, lastMs: 0, updates: 0, steps: 0 };
    const notices: string[] = [];
    saveRunRecord(folder, { run: 'new', host: 'a:1', purpose: '', ending: null, ...counts }, (each) =>
      notices.push(each),
    );
    expect(notices).toEqual([expect.stringMatching(/runs\.json is damaged.*is now .*runs\.json\.damaged\.$/)]);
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
  for (const name of ['stores.json', 'secrets.json', 'checks.json', 'limit.json']) readers.delete(name);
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
    const foldersWith = (name: string): string[] =>
      globSync([`**/${name}`, `**/.secrets/*/${name}`], { cwd: at('.') }).map((file) => path.dirname(at(file)));
    for (const folder of foldersWith('run.id')) expect(readRunId(folder)).toHaveLength(8);
    for (const folder of foldersWith('invitations.jsonl')) expect(issuedIn(folder).size).toBeGreaterThan(0);
  });
});
