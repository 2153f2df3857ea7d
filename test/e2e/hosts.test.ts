import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { findPostgres } from '../../scripts/install/postgres.mjs';
import type { RunLine } from '../../src/api/schemas/runs.ts';
import { askHost } from '../../src/cli/common/host-client.ts';
import { PostgresSession } from '../../src/coordinator/store/postgres-session.ts';
import { newIdentity } from '../../src/exchange/protocol/identity.ts';
import { readLink } from '../../src/exchange/protocol/invitation.ts';
import { islandPath } from '../../src/exchange/protocol/messages.ts';
import { Cluster } from '../../src/host/failover/cluster.ts';
import { runIsland } from '../../src/island/node/run-island.ts';
import { type PostgresServer, startPostgres } from '../services/postgres.ts';
import { HAS_S3, type S3Server, startS3 } from '../services/s3.ts';
import { CuttableProxy } from '../shared/cuttable-proxy.ts';
import { auditMerges } from '../shared/merge-audit.ts';
import { slowDownSteps } from '../slow-steps.ts';
import { IS_SOAK } from '../soak.ts';
import { ROOT, type Running, runWarm, scratch, start } from './command.ts';

/** Hosts in separate processes that share only a database and a blob store. */

slowDownSteps();

const RUN = `
data: { table: ${ROOT}/data/iris/iris.csv, target: species }
model: { architecture: mlp, hidden: [8] }
batch: 16
outer: { innerSteps: 5 }
stop: { steps: 1000000 }
islands: 1`;

const folder = scratch();
const leaving = new AbortController();
let database: PostgresServer;
let blobs: S3Server;
let proxy: CuttableProxy;

/** A host process and a client for its run API. */
class Host {
  readonly process: Running;
  readonly runsFolder: string;
  readonly #context: Parameters<typeof askHost>[1];

  constructor(name: string, port: string) {
    const runs = path.join(folder, name);
    this.runsFolder = runs;
    const store = database.url.replace(/:\d+\//, `:${port}/`);
    const shared = ['--store', store, '--blobs', 's3://runs/all'];
    const args = ['serve', '--runs', runs, ...shared, '--port', '0', '--data-root', path.join(ROOT, 'data')];
    this.process = start(args, folder, blobs.environment);
    this.#context = { json: true, runs, environment: {} };
  }

  submit(name: string): Promise<{ readonly invitation: string }> {
    return askHost(undefined, this.#context, 'POST', '/v1/runs', { file: RUN, name });
  }

  runs(): Promise<readonly RunLine[]> {
    return askHost(undefined, this.#context, 'GET', '/v1/runs');
  }

  command(run: string, kind: 'stop' | 'remove' | 'resume'): Promise<void> {
    return askHost(undefined, this.#context, 'POST', `/v1/runs/${run}/commands`, { kind });
  }

  /** The host that owns the run answers the request. */
  async step(run: string): Promise<number> {
    return (await askHost<{ readonly runStep: number }>(undefined, this.#context, 'GET', `/v1/runs/${run}`)).runStep;
  }

  async reaches(run: string, step: number): Promise<void> {
    let last: unknown;
    for (const untilMs = Date.now() + TIMEOUT_MS; Date.now() < untilMs; await sleep(200)) {
      last = await this.step(run).catch((error: unknown) => error);
      if (typeof last === 'number' && last >= step) return;
    }
    throw new Error(
      `${run} is not at step ${step} but ${last}; its hosts:\n${hosts.map(({ process }) => process.stderr()).join('\n')}`,
    );
  }
}
const TIMEOUT_MS = 90_000;
const WAITING = { timeout: TIMEOUT_MS, interval: 200 };
const hosts: Host[] = [];

/** A host polls its peers after each heartbeat, so two more heartbeats prove that it has read all addresses. */
async function untilHostsKnowEachOther(): Promise<void> {
  const session = await PostgresSession.open(database.url, 'test', TIMEOUT_MS, () => {});
  const beats = async (): Promise<readonly number[]> => {
    const sql = "SELECT beat FROM helio_hosts WHERE json_array_length(told::json -> 'addresses') > 0 ORDER BY host";
    return (await session.query(sql, [], TIMEOUT_MS)).rows.map(({ beat }) => Number(beat));
  };
  await expect.poll(beats, WAITING).toHaveLength(hosts.length);
  const before = await beats();
  await expect.poll(async () => (await beats()).every((beat, i) => beat >= before[i]! + 2), WAITING).toBe(true);
  await session.close();
}

/** Runs an island in this process until the test ends. It connects through a host that does not own its run. */
async function join(link: string, name: string): Promise<void> {
  const { addresses, run, invitation } = readLink(link);
  void runIsland({
    routes: addresses.toReversed().map((address) => ({
      url: `ws://${address}${islandPath(run)}`,
      fingerprint: undefined,
      localAddress: undefined,
    })),
    name,
    identity: await newIdentity(),
    invitation,
    software: 'heliotrope 0.0.0',
    threads: 1,
    device: 'cpu',
    stateFolder: () => path.join(folder, `island ${name}`),
    data: { kind: 'delivered' },
    cacheBytes: 2 ** 20,
    patienceS: 600,
    evaluates: true,
    log: () => {},
    traceFile: undefined,
    signal: leaving.signal,
  });
}

describe.skipIf(findPostgres() === undefined || !HAS_S3)('hosts that share a database', () => {
  beforeAll(async () => {
    [database, blobs] = await Promise.all([startPostgres() as Promise<PostgresServer>, startS3()]);
    proxy = await CuttableProxy.open(Number(new URL(database.url).port));
  });
  afterAll(async () => {
    leaving.abort();
    for (const { process } of hosts) process.child.kill('SIGKILL');
    proxy.close();
    await database.stop();
    await blobs.stop();
  });

  it('do not report a run that they have just removed as moving to another host', async () => {
    for (const [name, value] of Object.entries(blobs.environment)) vi.stubEnv(name, value);
    const shared = { store: database.url, blobs: 's3://runs/all' };
    const cluster = await Cluster.join({ ...shared, runs: folder, mostRuns: 1, reachedAt: [], say: () => {} });
    onTestFinished(() => cluster.end().finally(() => vi.unstubAllEnvs()));
    await cluster.add('brief');
    await new Promise<void>((listed) => cluster.hear(({ runs }) => runs.length > 0 && listed()));
    await cluster.remove('brief');
    expect(cluster.isMoving('brief')).toBe(false);
  });

  it('find the run of a host that has joined since their last poll', async () => {
    for (const [name, value] of Object.entries(blobs.environment)) vi.stubEnv(name, value);
    const options = {
      store: database.url,
      blobs: 's3://runs/all',
      runs: folder,
      mostRuns: 1,
      reachedAt: [],
      say: () => {},
    };
    const [asking, owner] = [await Cluster.join(options), await Cluster.join(options)];
    onTestFinished(async () => {
      await owner.remove('new');
      await Promise.all([asking.end(), owner.end()]).finally(() => vi.unstubAllEnvs());
    });
    await owner.add('new');
    expect(await asking.whoHas('new')).toMatchObject({ host: owner.host });
    expect(await asking.whoHas('unknown')).toBeUndefined();
  });

  it('take over the runs of a host that is frozen, cut off from the database or, in the soak, killed', async () => {
    const { port } = new URL(database.url);
    const [frozen, cut] = [new Host('frozen', port), new Host('cut', String(proxy.port))];
    // The failover is the same as for a frozen host; failure-detector.test.ts has the detection.
    const killed = IS_SOAK ? [new Host('killed', port)] : [];
    const left = new Host('left', port);
    hosts.push(frozen, cut, ...killed, left);
    await Promise.all(hosts.map((host) => host.process.said('hosting the runs')));
    // The hosts discover each other at the next poll, and then include each other's addresses in invitation links.
    await untilHostsKnowEachOther();
    const lost = [frozen, cut, ...killed].map((host, i) => ({ host, run: `run-${i + 1}` }));
    for (const { host, run } of lost) await join((await host.submit(run)).invitation, run);
    // Query a host that owns none of the runs.
    await Promise.all(lost.map(({ run }) => left.reaches(run, 30)));
    // A host lists the last known runs if the database takes more than a second.
    const listed = async (): Promise<readonly string[]> => (await left.runs()).map(({ run }) => run).toSorted();
    await expect.poll(listed, WAITING).toEqual(lost.map(({ run }) => run));
    const asked = await runWarm(['status', 'run-1', '--runs', path.join(folder, 'left')], folder);
    expect(asked.stdout).toMatch(/^run-1: training · /);

    for (const host of killed) host.process.child.kill('SIGKILL');
    frozen.process.child.kill('SIGSTOP');
    proxy.cut();
    await Promise.all(lost.map(({ run }) => left.process.said(`${run} lost its host: failed over to this host`)));
    const taken = await Promise.all(lost.map(({ run }) => left.step(run)));
    await Promise.all(lost.map(({ run }, i) => left.reaches(run, taken[i]! + 30)));

    frozen.process.child.kill('SIGCONT');
    proxy.mend();
    // Each host either finds that its run has a new owner, or first detects that only it has lost the database.
    await frozen.process.said(/run-1 (was taken over by process \d+|is left to other hosts)/);
    await cut.process.said(/run-2 (was taken over by process \d+|is left to other hosts)/);
    // Until its next poll of the database, the host may still route requests to the previous owners.
    const before = await vi.waitFor(() => Promise.all(lost.map(({ run }) => frozen.step(run))), WAITING);
    await Promise.all(lost.map(({ run }, i) => frozen.reaches(run, before[i]! + 30)));

    for (const { run } of lost) {
      await left.command(run, 'stop');
      const own = path.join(folder, 'left', run);
      // The log is complete once the summary exists.
      await expect.poll(() => existsSync(path.join(own, 'summary.json')), WAITING).toBe(true);
      const books = await auditMerges(own, 1);
      expect(books).toMatchObject({ wrongVersions: 0, doubledRounds: 0 });
      expect(books.merges).toBeGreaterThan(12);
      expect(readFileSync(path.join(own, 'run.yaml'), 'utf8')).toContain(path.join(ROOT, 'data/iris/iris.csv'));
    }

    // The previous owners receive the results, because CLI commands read the local folder.
    for (const [host, run] of [
      [frozen, 'run-1'],
      [cut, 'run-2'],
    ] as const) {
      await host.process.said(`${run} has ended: its model and report were copied to this host`);
      const shown = await runWarm(['status', run, '--runs', host.runsFolder], folder);
      expect(shown.stdout).toMatch(/^run-\d: interrupted/m);
      const evaluated = await runWarm(['eval', run, '--runs', host.runsFolder, '--json'], folder);
      expect(evaluated.stdout).toContain('"loss"');
    }

    // Removing a run removes it from all hosts.
    await left.command('run-1', 'remove');
    await expect(frozen.command('run-1', 'resume')).rejects.toThrow('run-1');
    await frozen.process.said('run-1 was removed on another host, so its local folder was deleted');
    expect(existsSync(path.join(frozen.runsFolder, 'run-1'))).toBe(false);
    expect(existsSync(path.join(cut.runsFolder, 'run-2'))).toBe(true);

    // Simulate a schema upgrade by a newer version.
    const session = await PostgresSession.open(database.url, 'newer', 5_000, () => {});
    await session.query("UPDATE helio_meta SET value = '99' WHERE name = 'schema'", [], 5_000);
    await session.close();
    await left.process.said('This host no longer accepts runs: a newer version of Heliotrope has migrated the tables');
  });
});
