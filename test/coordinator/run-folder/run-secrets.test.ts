import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { exportRun, importRun } from '../../../src/cli/commands/archive.ts';
import { runSecrets } from '../../../src/cli/commands/run-secrets.ts';
import type { RunOrigin } from '../../../src/coordinator/run/lifecycle/open-run.ts';
import { runKeyOf, runPublicKeyOf } from '../../../src/coordinator/run-folder/run-key.ts';
import { findSecrets, removeRunFolder, secretsInFolder } from '../../../src/coordinator/run-folder/run-secrets.ts';
import { readLink } from '../../../src/exchange/protocol/invitation.ts';
import { type HostRunOptions, hostRun } from '../../../src/host/serve-one.ts';
import { hostOptions } from '../../host/host-options.ts';
import { leaksIn, readSecret, secretTexts } from './secrets.ts';

const IRIS = path.resolve(import.meta.dirname, '../../../data/iris/iris.csv');

function newRuns(): string {
  const root = mkdtempSync(path.join(tmpdir(), 'heliotrope-secrets-'));
  onTestFinished(() => rmSync(root, { recursive: true, force: true }));
  mkdirSync(path.join(root, 'runs'));
  return path.join(root, 'runs');
}

/** Serves a run with TLS, calls `whileLive`, and stops. @returns what identifies its host to islands, and its notices */
async function serveOnce(
  runs: string,
  source: RunOrigin,
  whileLive: (folder: string, invitation: string) => Promise<void> | void = () => {},
  change: Partial<HostRunOptions> = {},
) {
  const serving = Promise.withResolvers<{ readonly folder: string; readonly invitation: string }>();
  const end = new AbortController();
  const notices: string[] = [];
  const over = hostRun({
    ...hostOptions(runs, { tls: { tls: 'self-signed' } }),
    source,
    islands: undefined,
    stop: new AbortController().signal,
    handOver: end.signal,
    emit: (line) => {
      if (line.kind === 'serving') serving.resolve(line);
      if (line.kind === 'notice') notices.push(line.sentence);
    },
    ...change,
  });
  over.catch(serving.reject);
  const { folder, invitation: link } = await serving.promise;
  const { invitation, fingerprint } = readLink(link);
  try {
    await whileLive(folder, invitation!);
  } finally {
    end.abort();
    await over;
  }
  return { folder, notices, identity: { invitation, fingerprint, token: readSecret(folder, 'run.admin') } };
}

function newRun(runs: string): RunOrigin {
  const file = path.join(path.dirname(runs), 'iris.yaml');
  const job = { model: { architecture: 'mlp', hidden: [4] }, data: { table: IRIS, target: 'species' }, islands: 1 };
  writeFileSync(file, JSON.stringify(job));
  return { kind: 'file', file, runs };
}

const resume = (folder: string) => serveOnce(path.dirname(folder), { kind: 'resume', folder });

/** Gives a run the layout of version 0.2.0: every secret inside its folder. */
function toOldLayout(folder: string): void {
  cpSync(findSecrets(folder)!, folder, { recursive: true });
  rmSync(path.join(folder, '../.secrets'), { recursive: true });
  for (const name of ['secrets.json', 'run.pub']) rmSync(path.join(folder, name));
}

function contextOf(runs: string) {
  const spies = [process.stdout, process.stderr].map((stream) => vi.spyOn(stream, 'write').mockReturnValue(true));
  onTestFinished(() => {
    for (const spy of spies) spy.mockRestore();
  });
  return { runs, json: false, environment: {} };
}

describe("a run's secrets", () => {
  it('are in no file of its folder, while it is served and afterwards', async () => {
    const runs = newRuns();
    let secrets = {};
    const { folder } = await serveOnce(runs, newRun(runs), (live, invitation) => {
      secrets = { ...secretTexts(live), invitation };
      expect(leaksIn(live, secrets)).toEqual([]);
    });
    expect(Object.keys(secrets)).toEqual(['run.admin', 'run.key', 'tls.key.pem', 'invitation']);
    expect(leaksIn(folder, secrets)).toEqual([]);
    expect(existsSync(path.join(folder, 'run.admin'))).toBe(false);
    expect(statSync(findSecrets(folder)!).mode & 0o777).toBe(0o700);
    // Control: the search finds them in the old layout.
    toOldLayout(folder);
    expect(leaksIn(folder, secrets)).toHaveLength(5);
  });

  it('move out of an old folder when it is resumed, and its invitation, certificate and token stay valid', async () => {
    const runs = newRuns();
    const { folder, identity } = await serveOnce(runs, newRun(runs));
    const secrets = secretTexts(folder);
    toOldLayout(folder);
    mkdirSync(path.join(folder, 'islands/island-1'), { recursive: true });
    writeFileSync(path.join(folder, 'islands/island-1/island.key'), 'key of an island');
    const resumed = await resume(folder);
    expect(resumed.identity).toEqual(identity);
    expect(resumed.notices).toContainEqual(expect.stringContaining('keys were moved out of its folder'));
    expect(leaksIn(folder, { ...secrets, island: 'key of an island' })).toEqual([]);
    expect(readSecret(folder, 'islands/island-1/island.key')).toBe('key of an island');
  });

  it('stay in an old folder, with a warning, if its parent is not writable', async () => {
    const runs = newRuns();
    const { folder, identity } = await serveOnce(runs, newRun(runs));
    toOldLayout(folder);
    writeFileSync(path.join(runs, '.secrets'), 'a file in the way');
    const resumed = await resume(folder);
    expect(resumed.identity).toEqual(identity);
    expect(resumed.notices).toContainEqual(expect.stringContaining('do not share that folder'));
  });

  it('are moved by `runs secrets`, also the database password in stores.json', async () => {
    const runs = newRuns();
    const { folder } = await serveOnce(runs, newRun(runs));
    const secrets = { ...secretTexts(folder), password: 'hunter2', s3: 'S3SECRET' };
    const key = await runPublicKeyOf(folder);
    toOldLayout(folder);
    const places = { store: 'postgres://me@db/runs?sslmode=require&password=hunter2', blobs: 's3://id:S3SECRET@b/p' };
    writeFileSync(path.join(folder, 'stores.json'), JSON.stringify(places));
    await runSecrets('iris', contextOf(runs));
    expect([leaksIn(folder, secrets), secretsInFolder(folder)]).toEqual([[], []]);
    expect(JSON.parse(readFileSync(path.join(folder, 'stores.json'), 'utf8'))).toEqual({
      store: 'postgres://me@db/runs?sslmode=require',
      blobs: 's3://b/p',
    });
    expect(readSecret(folder, 'store-credentials.json')).toContain('hunter2');
    expect(readFileSync(path.join(folder, 'run.pub'), 'utf8').trim()).toBe(key);
  });

  it('follow a folder that is renamed, moved on this machine, or moved with all runs', async () => {
    const [runs, other] = [newRuns(), newRuns()];
    const { folder, identity } = await serveOnce(runs, newRun(runs));
    renameSync(folder, path.join(runs, 'renamed'));
    expect((await resume(path.join(runs, 'renamed'))).identity).toEqual(identity);
    renameSync(path.join(runs, 'renamed'), path.join(other, 'iris'));
    expect((await resume(path.join(other, 'iris'))).identity).toEqual(identity);
    rmSync(runs, { recursive: true });
    renameSync(other, `${other}-moved`);
    expect((await resume(path.join(`${other}-moved`, 'iris'))).identity).toEqual(identity);
  });

  it('are removed with the last copy of a folder, and a new run of that name has its own', async () => {
    const runs = newRuns();
    const { folder, identity } = await serveOnce(runs, newRun(runs));
    const copy = path.join(runs, 'copy');
    cpSync(folder, copy, { recursive: true });
    removeRunFolder(folder);
    expect((await resume(copy)).identity).toEqual(identity);
    const again = await serveOnce(runs, newRun(runs));
    expect(await runPublicKeyOf(again.folder)).not.toBe(await runPublicKeyOf(copy));
    for (const each of [copy, again.folder]) removeRunFolder(each);
    expect(readdirSync(path.join(runs, '.secrets'))).toEqual(['.gitignore']);
  });

  it('are never replaced when missing: the error gives two remedies, and both work', async () => {
    const [runs, other] = [newRuns(), newRuns()];
    const { folder, identity } = await serveOnce(runs, newRun(runs));
    const key = await runPublicKeyOf(folder);
    const [secrets, away] = [findSecrets(folder)!, path.join(other, 'away')];
    renameSync(secrets, away);
    await expect(resume(folder)).rejects.toMatchObject({ code: 'HELIO-3001', what: expect.stringContaining(secrets) });
    expect(await runPublicKeyOf(folder)).toBe(key);

    const [context, out] = [contextOf(runs), path.join(other, 'iris.tar.gz')];
    await expect(exportRun('iris', { out, withKeys: true }, context)).rejects.toMatchObject({ code: 'HELIO-3001' });
    await exportRun('iris', { out }, context);
    renameSync(away, secrets);
    // An archive has the same run.id, and must get neither this run's keys nor a way to replace them.
    await importRun(out, {}, context);
    expect((await resume(folder)).identity.invitation).not.toBe(identity.invitation);
    expect((await resume(`${folder}-1`)).identity).toEqual(identity);

    rmSync(path.join(secrets, 'run.key'));
    await expect(runKeyOf(`${folder}-1`)).rejects.toMatchObject({ what: expect.stringContaining('run.key') });
  });
});
