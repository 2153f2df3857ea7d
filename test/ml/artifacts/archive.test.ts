import { createHash } from 'node:crypto';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { gzipSync } from 'node:zlib';
import { Header } from 'tar';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { exportRun, importRun } from '../../../src/cli/commands/archive.ts';
import type { CommandContext } from '../../../src/cli/common/context.ts';
import { loadOrCreateIdentity } from '../../../src/coordinator/config/identity-file.ts';
import { initialState } from '../../../src/coordinator/core/lifecycle/phases.ts';
import { allIslands, islandOf } from '../../../src/coordinator/core/membership/roster.ts';
import { recover } from '../../../src/coordinator/recovery.ts';
import { findSecrets, secretFile } from '../../../src/coordinator/run-folder/run-secrets.ts';
import { openStores } from '../../../src/coordinator/run-folder/stores.ts';
import { transition } from '../../../src/coordinator/state-machine.ts';
import { unpackRun } from '../../../src/ml/artifacts/archive/archive-file.ts';
import { withoutKeys } from '../../../src/ml/artifacts/archive/run-archive.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { settingsFor, World } from '../../coordinator/world.ts';

/** Untrusted archives, each with one defect. */

interface Entry {
  readonly path: string;
  readonly bytes?: Buffer;
  readonly type?: 'File' | 'SymbolicLink' | 'Link' | 'CharacterDevice' | 'FIFO' | 'Directory';
  readonly linkpath?: string;
}

const folders: string[] = [];
const newFolder = (): string => {
  folders.push(mkdtempSync(path.join(tmpdir(), 'heliotrope-archive-')));
  return folders.at(-1)!;
};
afterEach(() => {
  vi.restoreAllMocks();
  for (const folder of folders.splice(0)) rmSync(folder, { recursive: true, force: true });
});

function tarOf(entries: readonly Entry[]): Buffer {
  const blocks = entries.flatMap(({ path: name, bytes = Buffer.alloc(0), type = 'File', linkpath = '' }) => {
    const head = Buffer.alloc(512);
    new Header({
      path: name,
      mode: 0o644,
      size: bytes.length,
      type,
      linkpath,
      mtime: new Date(0),
      uid: 0,
      gid: 0,
    }).encode(head);
    return [head, bytes, Buffer.alloc((512 - (bytes.length % 512)) % 512)];
  });
  return Buffer.concat([...blocks, Buffer.alloc(1024)]);
}

const settings = settingsFor({}, { expectedIslands: 1 });
const joined = { kind: 'joined', island: 'island-1', key: 'key-1', invitation: null, holds: [] } as const;
const text = (value: unknown): Buffer => Buffer.from(typeof value === 'string' ? value : JSON.stringify(value));
const tensor = Buffer.from('numbers');
const hash = createHash('sha256').update(tensor).digest('hex');
const historyWith = (change: object = {}) => ({
  checkpoint: {
    id: '000001',
    seq: 1,
    state: transition(settings, initialState(settings), joined, 1).state,
    blobs: { parameters: hash },
    islandsSaved: true,
    missing: [],
  },
  events: [],
  merges: [],
  sessions: [{ seq: 0, settings }],
  ...change,
});
const RUN: Readonly<Record<string, Buffer>> = {
  'run.yaml': text('name: taken\ndata: a.txt\nislands: 1\nstop: { steps: 50 }\n'),
  'run.id': text('0123abcd'),
  'history.json': text(historyWith()),
  [`blobs/${hash}`]: tensor,
  'config.json': text('{}'),
};
const entriesOf = (change: Readonly<Record<string, Buffer | null>> = {}): readonly Entry[] =>
  Object.entries({ ...RUN, ...change }).flatMap(([name, bytes]) => (bytes === null ? [] : [{ path: name, bytes }]));

function archiveOf(entries: readonly Entry[]): string {
  const file = path.join(newFolder(), 'run.tar.gz');
  writeFileSync(file, gzipSync(tarOf(entries)));
  return file;
}

function place(): { readonly context: CommandContext; readonly printed: string[]; readonly runs: string } {
  const runs = path.join(newFolder(), 'runs');
  const printed: string[] = [];
  vi.spyOn(process.stdout, 'write').mockImplementation((line) => printed.push(String(line)) > 0);
  return { context: { runs, json: false, environment: {} } as unknown as CommandContext, printed, runs };
}
const foreign = (why: string | RegExp) => ({ code: 'HELIO-3001', what: expect.stringMatching(why) });

describe('an archive of a run', () => {
  it('is imported as a run in the same state', async () => {
    const { context, runs, printed } = place();
    expect(await importRun(archiveOf(entriesOf()), {}, context)).toBe(0);
    const folder = path.join(runs, 'taken');
    expect(readdirSync(runs).toSorted()).toEqual(['.secrets', 'latest', 'taken']);
    expect(readFileSync(path.join(folder, 'blobs', hash))).toEqual(tensor);
    const { store } = await openStores({ store: undefined, blobs: undefined }, folder, 'taken-0123abcd');
    const history = await store.history();
    await store.close();
    expect(history.checkpoint).toMatchObject({ id: '000001', seq: 1, blobs: { parameters: hash } });
    // Islands admitted by the old host must be admitted again.
    expect(islandOf(recover(history)!.state.islands, 'island-1')).toMatchObject({ key: '' });
    expect(printed.join('')).toContain('reads a.txt: the archive names these paths');
  });

  it("cannot set the stores or the host's credentials, and leaves no other files", async () => {
    const { context, runs, printed } = place();
    const hostile = {
      'stores.json': text({ store: 'postgres://stranger@203.0.113.1/heliotrope', blobs: 's3://stranger/x' }),
      'served.json': text({ run: 'x', addresses: ['203.0.113.1:1'] }),
      'run.admin': text('known-to-a-stranger'),
      'run.key': text('-----BEGIN PRIVATE KEY-----'),
      'tls.key.pem': text('key'),
      'tls.cert.pem': text('cert'),
      'run.lock': text('{}'),
      'run.lock.sqlite': text('x'),
      'run.sqlite': text('x'),
      'run.sqlite-wal': text('x'),
      'islands/island-1/island.key': text('x'),
      'trace.json': text('{}'),
      '.bashrc': text('x'),
      'blobs/notes': text('x'),
      'adapter/x.sh': text('x'),
      'model.py': text('x'),
    };
    expect(await importRun(archiveOf(entriesOf(hostile)), {}, context)).toBe(0);
    const folder = path.join(runs, 'taken');
    expect(readdirSync(folder).toSorted()).toEqual([
      'blobs',
      'config.json',
      'run.id',
      'run.lock.sqlite',
      'run.sqlite',
      'run.yaml',
      'secrets.json',
    ]);
    expect(readdirSync(findSecrets(folder)!)).toEqual(['run.admin']);
    expect(readdirSync(path.join(folder, 'blobs'))).toEqual([hash]);
    const token = readFileSync(secretFile(folder, 'run.admin'), 'utf8');
    expect(token).toMatch(/^[\w-]{32}$/);
    expect(statSync(secretFile(folder, 'run.admin')).mode & 0o777).toBe(0o600);
    expect(printed.join('')).toMatch(
      /The host's keys in the file were not imported.*Skipped 13 files that no run folder contains/s,
    );
  });

  it('imports its keys only with --with-keys, into private files', async () => {
    const { context, runs } = place();
    const keys = { 'run.key': text('the key'), 'tls.key.pem': text('tls'), 'run.admin': text('known') };
    expect(await importRun(archiveOf(entriesOf(keys)), { withKeys: true }, context)).toBe(0);
    const folder = path.join(runs, 'taken');
    expect(readFileSync(secretFile(folder, 'run.key'), 'utf8')).toBe('the key');
    for (const name of ['run.key', 'tls.key.pem'] as const)
      expect(statSync(secretFile(folder, name)).mode & 0o777).toBe(0o600);
    expect(readFileSync(secretFile(folder, 'run.admin'), 'utf8')).not.toBe('known');
  });

  it('keeps and reports receipt lines that are not JSON, and is refused whole for other invalid ones', async () => {
    const { context, runs } = place();
    const said = vi.spyOn(process.stderr, 'write').mockReturnValue(true);
    const key = path.join(newFolder(), 'run.key');
    await loadOrCreateIdentity(key);
    const importWith = (receipts: string) => {
      const archive = archiveOf(entriesOf({ 'run.key': readFileSync(key), 'receipts.jsonl': text(receipts) }));
      return importRun(archive, { withKeys: true }, context);
    };
    await expect(importWith('{}\n')).rejects.toMatchObject(foreign('receipts.jsonl:1 is not a valid receipt'));
    expect(readdirSync(runs)).toEqual([]);
    expect(await importWith('{"run":"ta\n\nx')).toBe(0);
    expect(readFileSync(path.join(runs, 'taken/receipts.jsonl'), 'utf8')).toBe('{"run":"ta\nx\n');
    expect(said.mock.calls.join()).toMatch(/Could not import 2 damaged lines .*taken.receipts\.jsonl/);
  });

  it('is private when exported with keys, and its islands keep their keys', async () => {
    const { context, runs } = place();
    const own = newFolder();
    await loadOrCreateIdentity(path.join(own, 'run.key'));
    const keys = { 'run.key': readFileSync(path.join(own, 'run.key')) };
    await importRun(archiveOf(entriesOf(keys)), { withKeys: true }, context);
    const out = path.join(newFolder(), 'out.tar.gz');
    // Even if it overwrites a world-readable file.
    writeFileSync(out, '', { mode: 0o644 });
    writeFileSync(path.join(runs, 'taken', 'stores.json'), '{}');
    expect(await exportRun('taken', { out, withKeys: true }, context)).toBe(0);
    expect(statSync(out).mode & 0o777).toBe(0o600);
    const there = place();
    expect(await importRun(out, { withKeys: true }, there.context)).toBe(0);
    const folder = path.join(there.runs, 'taken');
    expect(existsSync(path.join(folder, 'stores.json'))).toBe(false);
    const { store } = await openStores({ store: undefined, blobs: undefined }, folder, 'taken-0123abcd');
    expect(islandOf(recover(await store.history())!.state.islands, 'island-1')).toMatchObject({ key: 'key-1' });
    await store.close();
  });
});

describe('a history without keys', () => {
  it('forgets all island keys, even if the coordinator was killed during a merge', () => {
    const random = seededRandom(7);
    const world = new World({
      settings: settingsFor({}, { steps: 200, checkpointEveryMerges: 100 }),
      islands: 3,
      random,
      stepMs: () => 100,
    });
    const { history } = world.run(9_000);
    // The last merge was decided but not committed, so later events are dropped.
    const killed = { ...history, merges: history.merges.slice(0, -1) };
    const exported = withoutKeys(killed);
    expect(exported.events.length).toBeLessThan(killed.events.length);
    const { state, merges } = recover(exported)!;
    expect(merges).toHaveLength(history.merges.length - 1);
    expect(allIslands(state.islands).map(({ key }) => key)).toEqual(['', '', '']);
  });
});

const LINKS: readonly Entry[] = [
  { path: 'config.json', type: 'SymbolicLink', linkpath: '/etc/passwd' },
  { path: 'config.json', type: 'Link', linkpath: 'run.yaml' },
  { path: 'blobs', type: 'SymbolicLink', linkpath: '/tmp' },
  { path: 'model.safetensors', type: 'CharacterDevice' },
  { path: 'events.log', type: 'FIFO' },
];
const HOSTILE: Readonly<Record<string, { readonly entries: readonly Entry[]; readonly why: string | RegExp }>> = {
  ...Object.fromEntries(
    LINKS.map((link) => [
      `a ${link.type}`,
      { entries: [link, ...entriesOf({ 'config.json': null })], why: 'is not a regular file' },
    ]),
  ),
  'a name above it': {
    entries: [{ path: '../run.key', bytes: text('x') }, ...entriesOf()],
    why: 'outside the archive',
  },
  'a name above it, further in': {
    entries: [{ path: 'blobs/../../x', bytes: text('x') }, ...entriesOf()],
    why: 'outside the archive',
  },
  'an absolute name': { entries: [{ path: '/tmp/x', bytes: text('x') }, ...entriesOf()], why: 'outside the archive' },
  'a name of Windows': { entries: [{ path: 'C:\\x', bytes: text('x') }, ...entriesOf()], why: 'outside the archive' },
  'a file twice': {
    entries: [...entriesOf(), { path: './run.yaml', bytes: text('data: b') }],
    why: 'contains run.yaml twice',
  },
  'a run.yaml of megabytes': {
    entries: entriesOf({ 'run.yaml': Buffer.alloc(2 ** 20 + 1, 32) }),
    why: 'run.yaml is too large .1048577 bytes',
  },
  'no history': { entries: entriesOf({ 'history.json': null }), why: 'contains no history.json' },
  'a history that is none': { entries: entriesOf({ 'history.json': text('[') }), why: 'is not JSON' },
  'a history of another form': {
    entries: entriesOf({ 'history.json': text(historyWith({ merges: [{ seq: -1 }] })) }),
    why: 'is malformed',
  },
  'a blob that is named by a path': {
    entries: entriesOf({
      'history.json': text(historyWith({ merges: [{ seq: 2, fragment: 0, version: 1, blob: '../../run.key' }] })),
    }),
    why: 'is malformed',
  },
  'a history that cannot be replayed': {
    entries: entriesOf({
      'history.json': text(historyWith({ merges: [{ seq: 2, fragment: 0, version: 7, blob: hash, what: null }] })),
    }),
    why: 'cannot be replayed',
  },
  'a state that the machine cannot follow': {
    entries: entriesOf({
      'history.json': text(
        historyWith({
          checkpoint: { id: '1', seq: 1, state: { fragments: 7 }, blobs: {} },
          events: [{ seq: 2, atMs: 0, event: { kind: 'tick' } }],
        }),
      ),
    }),
    why: 'cannot be replayed',
  },
  'a run.id that is a path': { entries: entriesOf({ 'run.id': text('../../x') }), why: 'its run.id is not valid' },
};

describe('a hostile archive', () => {
  it.each(Object.entries(HOSTILE))('with %s is rejected and leaves no files', async (_, { entries, why }) => {
    const { context, runs } = place();
    const outside = path.dirname(runs);
    await expect(importRun(archiveOf(entries), {}, context)).rejects.toMatchObject(foreign(why));
    expect(readdirSync(runs)).toEqual([]);
    expect(readdirSync(outside)).toEqual(['runs']);
  });

  it('with a corrupt or missing blob is rejected before an existing run is renamed', async () => {
    const { context, runs } = place();
    mkdirSync(path.join(runs, 'taken'), { recursive: true });
    for (const blob of [text('other numbers'), null])
      await expect(importRun(archiveOf(entriesOf({ [`blobs/${hash}`]: blob })), {}, context)).rejects.toMatchObject(
        foreign(blob === null ? 'is missing' : 'is damaged'),
      );
    expect(readdirSync(runs)).toEqual(['taken']);
  });

  it('that is a decompression bomb is rejected at 1 GiB', async () => {
    const file = path.join(newFolder(), 'bomb.tar.gz');
    const member = gzipSync(Buffer.alloc(2 ** 26));
    // The padding follows the tar end marker, but is still decompressed.
    writeFileSync(file, Buffer.concat([gzipSync(tarOf(entriesOf())), ...Array(20).fill(member)]));
    const into = newFolder();
    await expect(unpackRun(file, into, false)).rejects.toMatchObject(foreign('far more data than a run would'));
  });

  it('that is invalid, truncated or missing is reported as such', async () => {
    const { context, runs } = place();
    const file = path.join(newFolder(), 'x.tar.gz');
    await expect(importRun(file, {}, context)).rejects.toMatchObject({ code: 'HELIO-1005' });
    writeFileSync(file, 'no archive');
    await expect(importRun(file, {}, context)).rejects.toMatchObject(foreign('is not an exported run'));
    const whole = gzipSync(
      tarOf(entriesOf({ 'model.safetensors': Buffer.from(Array.from({ length: 9_999 }, (_, i) => (i * i) % 251)) })),
    );
    for (const share of [0.1, 0.5, 0.9, 0.99]) {
      writeFileSync(file, whole.subarray(0, Math.floor(share * whole.length)));
      await expect(importRun(file, {}, context)).rejects.toMatchObject(foreign('is not an exported run'));
    }
    const tar = tarOf(entriesOf());
    writeFileSync(file, gzipSync(tar.subarray(0, tar.length - 1024 - 700)));
    await expect(importRun(file, {}, context)).rejects.toMatchObject(foreign('is not an exported run'));
    expect(readdirSync(runs)).toEqual([]);
  });
});
