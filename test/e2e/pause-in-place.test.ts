import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { loadOrCreateIdentity } from '../../src/coordinator/config/identity-file.ts';
import { invitationTo } from '../../src/coordinator/run/market/invitations.ts';
import { readLink } from '../../src/exchange/protocol/invitation.ts';
import { RunHost } from '../../src/host/host.ts';
import type { CoordinatorConnection } from '../../src/island/core/platform.ts';
import { runIsland } from '../../src/island/node/run-island.ts';
import { routesOf } from '../../src/island/node/transport/routes.ts';
import { PausedJobs } from '../../src/market/agents/provider/paused-jobs.ts';
import { makeFolder } from '../../src/util/files.ts';
import { hostOptions } from '../host/host-options.ts';
import { IS_SOAK } from '../soak.ts';
import { ROOT, scratch } from './command.ts';

/** Each lease has a new, verified island, as on a market. The reference is the run on one island that never pauses. */

const STEPS = 30;
/** The weights of the hidden layer alone. The optimizer state is twice as large. */
const MODEL_BYTES = 4 * 200 * 200;
const WAITING = { timeout: 3_600_000, interval: 100 };
const FILE = JSON.stringify({
  data: { table: 'iris/iris.csv', target: 'species' },
  model: { architecture: 'mlp', hidden: [200, 200] },
  inner: { optimizer: 'adamw', learningRate: 0.002 },
  outer: { strategy: 'fedavg', innerSteps: 5, handOver: true },
  checkpoints: { keepBest: false },
  ...{ batchSize: 16, islands: 1, stop: { steps: STEPS } },
});

const folder = scratch();
const runs = path.join(folder, 'runs');
const community = { isFree: true, operator: null, maxJobs: 8, requiresStepChecks: true };
const host = await RunHost.open(
  hostOptions(runs, { dataRoots: [path.join(ROOT, 'data')], gatherS: 600, leaseS: 120, community }),
);
const ending = new AbortController();
afterAll(async () => {
  ending.abort();
  await host.close();
  rmSync(folder, { recursive: true, force: true });
});

/** A state of this size would be backed up at every merge. A large one is not, so the island declines those requests. */
function withoutBackups(connection: CoordinatorConnection): CoordinatorConnection {
  const next = connection.next.bind(connection);
  connection.next = async (timeoutMs) => {
    const item = await next(timeoutMs);
    const message = item !== null && item !== 'timeout' && item.kind === 'told' ? item.message : undefined;
    if (message?.kind !== 'send-optimizer' || message.keep === true) return item;
    connection.send({ kind: 'optimizer-failed', transfer: message.transfer, reason: 'no backup' });
    return 'timeout';
  };
  return connection;
}

async function startRun(run: string, { backsUp = false } = {}) {
  await host.submit({ file: FILE, name: run });
  const source = (await host.find(run))!;
  const control = source.live!.handOver!;
  const attic = path.join(folder, run, 'attic');
  const paused = new PausedJobs({ folder: attic, say() {}, signal: ending.signal });
  const state = { steps: 0, leases: 0 };

  /** Trains until the run pauses in place after `pauseAt` steps, or ends. @returns the bytes before the first step */
  async function lease(machine: 'attic' | 'barn', pauseAt?: number): Promise<number> {
    const name = `${machine}-${++state.leases}`;
    const own = path.join(folder, run, machine, name, '1');
    makeFolder(own);
    if (machine === 'attic') paused.restore('tenant', own);
    const invitation = await invitationTo(path.join(runs, run), 1, 0);
    const [link, stop] = [readLink(invitation), new AbortController()];
    let downloadedBytes: number | undefined;
    const stepped = (): void => {
      downloadedBytes ??= source.islands().find(({ island }) => island === name)!.receivedBytes;
      if (++state.steps === pauseAt) void control.relieve(name, true).then(() => stop.abort());
    };
    await runIsland({
      ...{ name, routes: routesOf(link, []), invitation: link.invitation, software: 'heliotrope 0.0.0' },
      ...{ threads: 1, device: 'cpu', cacheBytes: 2 ** 20, patienceS: 600, evaluates: true, traceFile: undefined },
      identity: await loadOrCreateIdentity(path.join(own, 'island.key')),
      stateFolder: () => own,
      data: { kind: 'delivered' },
      rules: { rest: null, dutyShare: 1, watch() {}, stepped },
      signal: AbortSignal.any([stop.signal, ending.signal]),
      log() {},
      ...(!backsUp && { over: withoutBackups }),
    });
    if (pauseAt !== undefined) expect(paused.keep('tenant', { name, invitation, folder: own })).toBe(true);
    rmSync(path.dirname(own), { recursive: true });
    return downloadedBytes!;
  }

  async function weights(): Promise<Buffer> {
    await expect.poll(() => readFileSync(path.join(runs, run, 'summary.json')), WAITING).toBeDefined();
    const file = readFileSync(path.join(runs, run, 'model.safetensors'));
    return file.subarray(8 + Number(file.readBigUInt64LE(0)));
  }
  return { lease, weights, control, paused, attic, state };
}

const reference = startRun('alone').then(async ({ lease, weights }) => {
  await lease('barn');
  return weights();
});

it('resumes without a download, moves its state only with the job, and ends with the bits of one island', async () => {
  const { lease, weights, control, paused, attic, state } = await startRun('paused');
  expect(await lease('attic', 7)).toBeGreaterThan(MODEL_BYTES);
  expect(await control.isStateAway()).toBe(true);
  expect(await lease('attic', 18)).toBeLessThan(MODEL_BYTES / 4);

  paused.follow(['tenant'], []);
  expect([paused.isUploading, await control.isStateAway()]).toEqual([false, true]);
  paused.follow(['tenant'], ['tenant']);
  await expect.poll(() => paused.isUploading, WAITING).toBe(false);
  expect(await control.isStateAway()).toBe(false);
  expect(await lease('barn')).toBeGreaterThan(MODEL_BYTES);
  expect([state.steps, (await weights()).equals(await reference)]).toEqual([STEPS, true]);

  paused.follow([], []);
  expect(readdirSync(attic)).toEqual([]);
});

it('repeats no step if the machine of its pause never returns', async () => {
  const { lease, weights, state } = await startRun('lost');
  await lease('attic', 7);
  await lease('barn');
  // Without any backup the optimizer starts anew, which shows that the first test depends on the kept state.
  expect([state.steps, (await weights()).equals(await reference)]).toEqual([STEPS, false]);
});

it.runIf(IS_SOAK)('[soak] downloads the model and the backup if the kept files are damaged', async () => {
  const { lease, weights, attic } = await startRun('damaged', { backsUp: true });
  await lease('attic', 7);
  for (const name of ['model.bin', 'optimizer.bin']) {
    const file = path.join(attic, readdirSync(attic)[0]!, '1', 'paused', name);
    writeFileSync(file, readFileSync(file).fill(1, 100, 104));
  }
  await lease('attic');
  expect((await weights()).equals(await reference)).toBe(true);
});
