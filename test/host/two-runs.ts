import '../bundled-entries.ts';
import { spawnSync } from 'node:child_process';
import { appendFileSync, mkdirSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { newIdentity } from '../../src/exchange/protocol/identity.ts';
import { readLink } from '../../src/exchange/protocol/invitation.ts';
import { islandPath } from '../../src/exchange/protocol/messages.ts';
import { RunHost } from '../../src/host/host.ts';
import { runIsland } from '../../src/island/node/run-island.ts';
import { slowDownSteps } from '../slow-steps.ts';
import { hostOptions } from './host-options.ts';

/**
 * Hosts two training runs, injects the given faults into one in turn, and prints the outcomes. It is a separate process
 * because uncaught errors would kill the test runner.
 */
const [folder, ...injected] = process.argv.slice(2) as [string, ...Fault[]];
export type Fault = 'full disk' | 'store gone' | 'state machine throws' | 'uncaught error' | 'pause';

slowDownSteps();

const DATA = path.resolve(import.meta.dirname, '../../data');
const RUN = `
data: { table: iris/iris.csv, target: species }
model: { architecture: mlp, hidden: [8] }
batch: 16
outer: { innerSteps: 5 }
checkpoints: { everyMerges: 2 }
stop: { steps: 1000000 }
islands: 1`;

const runs = path.join(folder, 'runs');
let hasBug = false;
const faults: string[] = [];
const host = await RunHost.open(
  hostOptions(runs, {
    dataRoots: [DATA],
    gatherS: 120,
    emit: (run, line) => {
      if (line.kind === 'fault') faults.push(`${run}: ${line.what}`);
      if (run !== 'victim' || !hasBug || line.kind !== 'record') return;
      hasBug = false;
      setTimeout(() => {
        throw new Error('a bug in a callback');
      });
    },
  }),
);

const logs = { victim: [] as string[], witness: [] as string[] };
const leaving = new AbortController();
const islands = [];
for (const name of ['victim', 'witness'] as const) {
  const { invitation: link } = await host.submit({ file: RUN, name });
  const { addresses, run, invitation } = readLink(link);
  islands.push(
    runIsland({
      routes: [{ url: `ws://${addresses[0]}${islandPath(run)}`, fingerprint: undefined, localAddress: undefined }],
      name: 'attic',
      identity: await newIdentity(),
      invitation,
      software: 'heliotrope 0.0.0',
      threads: 1,
      device: 'cpu',
      stateFolder: () => path.join(folder, name),
      data: { kind: 'delivered' },
      cacheBytes: 2 ** 20,
      patienceS: 600,
      evaluates: true,
      log: (sentence) => logs[name].push(sentence),
      traceFile: undefined,
      signal: leaving.signal,
    }),
  );
}

const now = async (run: string) => (await host.find(run))!.now();
const until = async (what: string, is: () => Promise<boolean>): Promise<void> => {
  for (let i = 0; !(await is()); i++) {
    if (i > 1_200)
      throw new Error(`waited in vain until ${what}: ${JSON.stringify([await host.list(), logs, faults])}`);
    await sleep(100);
  }
};
const merges = async (run: string, more: number): Promise<void> => {
  const before = (await now(run)).merges;
  await until(`${run} has ${more} more merges`, async () => (await now(run)).merges >= before + more);
};
const act = async (kind: 'pause' | 'resume'): Promise<void> => (await host.find('victim'))!.act({ kind });

const own = path.join(runs, 'victim');

async function outcomeOf(fault: Fault) {
  if (fault === 'full disk') {
    // Move the run to a small file system.
    await act('pause');
    renameSync(own, `${own}.before`);
    mkdirSync(own);
    if (spawnSync('mount', ['-t', 'tmpfs', '-o', 'size=4m', 'tmpfs', own]).status !== 0) throw new Error('no mount');
    spawnSync('cp', ['-a', `${own}.before/.`, own]);
    await act('resume');
    await merges('victim', 2);
  }

  logs.victim.length = 0;
  hasBug = fault === 'uncaught error';
  const disk = path.join(own, 'filler');
  const blobs = path.join(own, 'blobs');
  const filling = setInterval(() => {
    if (fault !== 'full disk') return;
    try {
      for (;;) appendFileSync(disk, new Uint8Array(4_096));
    } catch {
      // The disk is full.
    }
  }, 20);
  if (fault === 'store gone') {
    renameSync(blobs, `${blobs}.gone`);
    writeFileSync(blobs, 'no folder');
  }
  const stage = host.hosted('victim')?.stage;
  if (fault === 'state machine throws' && stage?.kind === 'live')
    Object.defineProperty(stage.life.server.settings, 'stop', { value: undefined });
  if (fault === 'pause') await act('pause');

  const expected = fault === 'pause' ? 'suspended' : 'failed';
  await until(`it is ${expected}`, async () => (await now('victim')).state === expected);
  clearInterval(filling);
  const { state, standing } = await now('victim');
  await merges('witness', 5);

  // After the repair, the run resumes and its island reconnects.
  rmSync(disk, { force: true });
  if (fault === 'store gone') {
    rmSync(blobs);
    renameSync(`${blobs}.gone`, blobs);
  }
  await act('resume');
  await merges('victim', 2);
  return {
    state,
    standing,
    witnessLost: logs.witness.filter((sentence) => /lost|refused/.test(sentence)),
    victimHeard: [...logs.victim],
  };
}

await Promise.all([merges('victim', 3), merges('witness', 3)]);
const outcomes: Partial<Record<Fault, unknown>> = {};
for (const fault of injected) outcomes[fault] = await outcomeOf(fault);
process.stdout.write(`${JSON.stringify(outcomes)}\n`);
leaving.abort();
await Promise.all(islands);
await host.close();
if (injected.includes('full disk')) spawnSync('umount', ['-l', own]);
process.exit();
