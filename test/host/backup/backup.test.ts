import { appendFileSync, readdirSync, readFileSync, rmSync, statSync, utimesSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, it, onTestFinished } from 'vitest';
import type { TenantAccount } from '../../../src/api/schemas/community.ts';
import type { TakenSnapshot } from '../../../src/api/schemas/operations.ts';
import { readRunFile } from '../../../src/coordinator/config/run-file.ts';
import type { SignedReceipt } from '../../../src/coordinator/store/receipts.ts';
import { SqlRunStore } from '../../../src/coordinator/store/sql-store.ts';
import { openSqlite } from '../../../src/coordinator/store/sqlite.ts';
import { backUpHost, restoreHost } from '../../../src/host/backup/single-host.ts';
import { openDatabase } from '../../../src/host/community/database.ts';
import { removeAbandonedSnapshots, snapshotsFolder, takeSnapshot } from '../../../src/host/community/snapshot.ts';
import { writeFileAtomic } from '../../../src/util/files.ts';
import { runWarm, scratch } from '../../e2e/command.ts';
import { runFile, startCommunity, startProvider, TEXT } from '../community/server.ts';

const NEVER = new AbortController().signal;
const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);
const noServer = (): Promise<string> => Promise.reject(new Error('no server runs'));

/** A stopped server's folder, with the given files. */
async function stopped(files: Readonly<Record<string, string>> = {}): Promise<(name: string) => string> {
  const folder = scratch();
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  const at = (name: string): string => path.join(folder, name);
  await (await openDatabase(at('runs/.community'), undefined)).close();
  for (const [name, text] of Object.entries(files)) writeFileAtomic(at(`runs/${name}`), text);
  return at;
}

it('shows two databases, a replaced file and a log at one instant, while all of them change', async () => {
  const at = await stopped({ 'a/count': '0', 'a/log.jsonl': '' });
  const names = ['.community/community.sqlite', 'a/run.sqlite'];
  const databases = names.map((name) => openSqlite(at(`runs/${name}`)));
  for (const each of databases) await each.transact((tx) => tx.query('CREATE TABLE steps (step INTEGER)'));
  let [count, isWriting] = [0, true];
  const writer = (async () => {
    for (; isWriting; await nextTurn()) {
      for (const each of databases) await each.transact((tx) => tx.query('INSERT INTO steps VALUES (1)'));
      writeFileAtomic(at('runs/a/count'), String(++count));
      appendFileSync(at('runs/a/log.jsonl'), '\n');
    }
  })();
  await backUpHost(at('runs'), at('backup'), () => takeSnapshot(at('runs'), snapshotsFolder(at('runs'))), NEVER);
  isWriting = false;
  await writer;
  for (const each of databases) await each.close();

  await restoreHost(at('backup'), at('new'), false, NEVER);
  const saved = Number(readFileSync(at('new/a/count'), 'utf8'));
  expect([saved > 0, saved < count, statSync(at('new/a/log.jsonl')).size]).toEqual([true, true, saved]);
  for (const name of names) {
    const database = openSqlite(at(`new/${name}`));
    expect(await database.read('SELECT step FROM steps')).toHaveLength(saved);
    await database.close();
  }
  expect(readdirSync(snapshotsFolder(at('runs')))).toEqual([]);
});

it('restores a stopped server elsewhere, with uploads of any name and with paths into shared folders', async () => {
  const uploads = ['a.tmp', 'run.sqlite', 'größe 1.lock', 'latest'].map((name) => `.community/uploads/t/${name}`);
  const data = { paths: ['../../shared/a.txt', `../${uploads[0]}`] };
  const at = await stopped({
    ...Object.fromEntries(uploads.map((name) => [name, name])),
    'a/run.yaml': runFile(20, { data }),
  });
  await backUpHost(at('runs'), at('backup'), noServer, NEVER);
  expect(readdirSync(at('backup'))).toEqual(['backup.json', 'files']);
  expect(statSync(at('backup/files')).mode & 0o077).toBe(0);
  await restoreHost(at('backup'), at('other/runs'), false, NEVER);
  for (const name of uploads) expect(readFileSync(at(`other/runs/${name}`), 'utf8')).toBe(name);
  expect(readRunFile(at('other/runs/a/run.yaml')).job.data).toMatchObject({
    paths: [at('shared/a.txt'), data.paths[1]],
  });
});

it('overwrites nothing, and refuses an interrupted, damaged or newer backup', async () => {
  const at = await stopped({ 'a/model': 'old' });
  const backUp = (to: string, signal = NEVER): Promise<unknown> => backUpHost(at('runs'), at(to), noServer, signal);
  const restore = (mayReplace = true) => restoreHost(at('backup'), at('runs'), mayReplace, NEVER);
  await expect(backUp('runs/inside')).rejects.toThrow('inside the runs folder');
  await expect(backUp('backup', AbortSignal.abort())).rejects.toThrow('interrupted');
  await expect(restore()).rejects.toThrow('not a complete backup');
  await backUp('backup');
  await expect(backUp('backup')).rejects.toThrow('is not empty');
  writeFileAtomic(at('runs/a/model'), 'new');
  await expect(restore(false)).rejects.toThrow('Add --replace');
  const manifest = readFileSync(at('backup/backup.json'), 'utf8');
  for (const [file, text, error] of [
    ['files/a/model', 'odd', '"a/model" does not match its hash'],
    ['backup.json', manifest.replace('a/model', 'a/gone'), '"a/gone" is missing'],
    ['backup.json', manifest.replace('a/model', '../model'), 'not a complete backup'],
    ['backup.json', manifest.replace('"format":1', '"format":2'), 'Install the newer Heliotrope'],
  ] as const) {
    const before = readFileSync(at(`backup/${file}`));
    writeFileSync(at(`backup/${file}`), text);
    await expect(restore()).rejects.toThrow(error);
    expect(readdirSync(at('runs'))).toEqual(['.community', 'a']);
    writeFileSync(at(`backup/${file}`), before);
  }
  const { replaced } = await restore();
  expect([at('runs'), replaced!].map((runs) => readFileSync(path.join(runs, 'a/model'), 'utf8'))).toEqual([
    'old',
    'new',
  ]);
});

it('deletes the snapshot of a killed backup, and keeps one that is being copied', async () => {
  const at = await stopped({ '.snapshots/killed/0': '', '.snapshots/copying/0': '' });
  utimesSync(at('runs/.snapshots/killed'), 0, Date.now() / 1000 - 3_600);
  await removeAbandonedSnapshots(at('runs'));
  expect(readdirSync(at('runs/.snapshots'))).toEqual(['copying']);
});

it('ends a job again that had ended since its backup, and pays each token once', async () => {
  const [steps, tokensPerStep] = [200, 32];
  const server = await startCommunity();
  const alice = await server.invite('alice', { credits: '1000' });
  await alice.upload('text.txt', TEXT);
  const provider = await startProvider(server.url, server.folder);
  onTestFinished(() => provider.stop().finally(server.close));
  const community = (...args: string[]) => runWarm(['community', ...args, '--runs', server.runs], server.folder);
  const { id } = await alice.submit({ file: runFile(steps), budget: '400' });
  await expect
    .poll(async () => (await server.host.find(id))?.now().runStep, { interval: 50, timeout: 400_000 })
    .toBeGreaterThan(20);
  // The job would end while a command starts.
  const { name } = await server.operator.ask<TakenSnapshot>('POST', '/v1/operator/snapshots', {});
  const snapshot = path.join(snapshotsFolder(server.runs), name);
  await backUpHost(server.runs, path.join(server.folder, 'backup'), async () => snapshot, NEVER);
  expect(await community('backup', 'later')).toMatchObject({ status: 0, stdout: expect.stringContaining('Backed up') });
  expect((await community('restore', 'backup', '--replace')).stderr).toContain('A server is running');
  await alice.until(id);
  const [lease] = (await provider.client.mine()).leases;
  let receipts: SignedReceipt[] = [];
  await server.restart(async () => {
    const store = await SqlRunStore.open(openSqlite(path.join(server.runs, id, 'run.sqlite')), lease!.run.id);
    receipts = [...(await store.receipts(null))];
    await store.close();
    expect(await community('restore', 'backup', '--replace')).toMatchObject({ status: 0 });
  });
  expect(await alice.job(id)).toMatchObject({ endedAtS: null });
  // A provider that restarts submits all receipts that it has.
  expect(sum(receipts.map(({ receipt }) => receipt.tokens))).toBe(steps * tokensPerStep);
  await provider.client.send({ kind: 'work', lease: lease!.id, receipts });

  const job = await alice.until(id);
  expect(job).toMatchObject({ state: 'succeeded', step: steps, hasModel: true });
  const { leases, funds } = await provider.client.mine();
  expect(sum(leases.map(({ tokens }) => tokens))).toBe(steps * tokensPerStep);
  expect([sum(leases.map(({ billedMicro }) => billedMicro)), funds.availableMicro]).toEqual([
    job.spentMicro,
    job.spentMicro,
  ]);
  expect(await alice.ask<TenantAccount>('GET', '/v1/tenant')).toMatchObject({
    availableMicro: 1e9 - job.spentMicro,
    reservedMicro: 0,
  });
  expect(server.faults).toEqual([]);
}, 600_000);
