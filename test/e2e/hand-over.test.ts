import { readFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import { afterAll, expect, it, vi } from 'vitest';
import { newIdentity } from '../../src/exchange/protocol/identity.ts';
import { readLink } from '../../src/exchange/protocol/invitation.ts';
import { islandPath } from '../../src/exchange/protocol/messages.ts';
import { type ExplainedStatus, explainedStatus } from '../../src/exchange/protocol/status.ts';
import { RunHost } from '../../src/host/host.ts';
import type { OwnerRules } from '../../src/island/core/platform.ts';
import { runIsland } from '../../src/island/node/run-island.ts';
import type { EngineChoice } from '../../src/ml/pytorch/engine-choice.ts';
import { hostOptions } from '../host/host-options.ts';
import { PYTHON } from '../pytorch/python.ts';
import { IS_SOAK } from '../soak.ts';
import { ROOT, scratch } from './command.ts';

/** The reference is the same run on one island that is never interrupted, and that knows nothing of hand-overs. */

const [STEPS, ROUND] = [40, 5];
/** The test's own timeout ends a run that hangs. */
const WAITING = { timeout: 3_600_000, interval: 200 };
const runFile = (handOver: boolean, innerSteps = ROUND): string =>
  JSON.stringify({
    data: { table: 'iris/iris.csv', target: 'species' },
    model: { architecture: 'mlp', hidden: [8] },
    inner: { optimizer: 'adamw', learningRate: 0.02, dropout: 0.1 },
    outer: { strategy: 'fedavg', innerSteps, handOver },
    checkpoints: { keepBest: false },
    batchSize: 16,
    islands: 1,
    stop: { steps: STEPS },
  });

const folder = scratch();
const runs = path.join(folder, 'runs');
const notices: string[] = [];
const host = await RunHost.open(
  hostOptions(runs, {
    dataRoots: [path.join(ROOT, 'data')],
    gatherS: 600,
    leaseS: 120,
    emit: (_, line) => void (line.kind === 'notice' && notices.push(line.sentence)),
  }),
);
const ending = new AbortController();
afterAll(async () => {
  ending.abort();
  await host.close();
  rmSync(folder, { recursive: true, force: true });
});

interface Home {
  readonly name: string;
  readonly ended: Promise<unknown>;
  rule(rest: ExplainedStatus | null): void;
  /** Leaves at once, with its unmerged steps. */
  crash(): void;
  slowDown(): void;
}

async function join(
  link: string,
  name: string,
  onStep: (home: Home) => void,
  engine?: EngineChoice,
  log: (line: unknown) => void = () => {},
): Promise<Home> {
  const { addresses, run, invitation } = readLink(link);
  const crash = new AbortController();
  let changed = (): void => {};
  const rules = {
    rest: null as ExplainedStatus | null,
    dutyShare: 1,
    watch: (watcher) => {
      changed = watcher;
    },
    stepped: () => onStep(home),
  } satisfies OwnerRules;
  const home: Home = {
    name,
    crash: () => crash.abort(),
    slowDown: () => void Object.assign(rules, { dutyShare: 0.01 }),
    rule(rest) {
      rules.rest = rest;
      changed();
    },
    ended: runIsland({
      routes: [{ url: `ws://${addresses[0]}${islandPath(run)}`, fingerprint: undefined, localAddress: undefined }],
      identity: await newIdentity(),
      software: 'heliotrope 0.0.0',
      stateFolder: () => path.join(folder, `${run}-${name}`),
      data: { kind: 'delivered' },
      signal: AbortSignal.any([crash.signal, ending.signal]),
      log,
      ...{ name, invitation, rules, engine, threads: 1, device: 'cpu', cacheBytes: 2 ** 20 },
      ...{ patienceS: 600, evaluates: true, traceFile: undefined },
    }).catch((error: unknown) => {
      // An island on standby may reconnect only after the run has ended.
      if (!/has ended/.test(String(error))) throw error;
    }),
  };
  return home;
}

const source = async (run: string) => (await host.find(run))!;

async function weightsOf(run: string): Promise<Float32Array> {
  // A pause writes a model and a summary too.
  const statusOf = () => JSON.parse(readFileSync(path.join(runs, run, 'summary.json'), 'utf8')).status;
  await expect.poll(statusOf, WAITING).toBe('finished');
  const file = readFileSync(path.join(runs, run, 'model.safetensors'));
  return new Float32Array(Uint8Array.from(file.subarray(8 + Number(file.readBigUInt64LE(0)))).buffer);
}

const reference = (async () => {
  const { invitation } = await host.submit({ file: runFile(false), name: 'alone' });
  await join(invitation, 'island-1', () => {});
  return weightsOf('alone');
})();

async function distanceFromReference(run: string, weights = reference): Promise<number> {
  const [own, expected] = [await weightsOf(run), await weights];
  expect(own).toHaveLength(expected.length);
  return Math.max(...own.map((value, i) => Math.abs(value - expected[i]!)));
}

const SUNSET = explainedStatus('away', 'no-sun', 'The sun has set.');

it('a run that survives a sunset, a relief, a crash and a restart of its host ends like one island', async () => {
  const { invitation } = await host.submit({ file: runFile(true), name: 'passed' });
  const run = await source('passed');
  const control = run.live!.handOver!;
  control.limit(1);
  const pins = vi.spyOn(run.live!.store, 'pin').mock;
  const steppers: Home[] = [];
  const crashed = Promise.withResolvers<Home>();
  const onStep = (home: Home): void => {
    const count = steppers.push(home);
    if (count === 7) home.rule(SUNSET);
    if (count === 13) void control.relieve(home.name);
    const third = [...new Set(steppers)][2];
    if (home !== third || count < steppers.indexOf(third) + ROUND) return;
    // A crash loses a backup that is still on its way, so the third island goes slowly until one has arrived.
    home.slowDown();
    const backup = pins.calls.findLast(([name]) => name === 'optimizer')?.[1].model;
    if (backup?.island !== home.name || backup.merges !== run.now().merges) return;
    home.crash();
    crashed.resolve(home);
  };
  for (const name of ['attic', 'barn', 'cellar']) await join(invitation, name, onStep);
  await (await crashed.promise).ended;
  await (await source('passed')).act({ kind: 'pause' });
  await (await source('passed')).act({ kind: 'resume' });
  steppers[0]!.rule(null);

  expect(await distanceFromReference('passed')).toBeLessThan(1e-5);
  // A quantized base amplifies rounding errors, so the merges must not add any.
  await join((await host.submit({ file: runFile(true, STEPS), name: 'unmerged' })).invitation, 'attic', () => {});
  expect(await distanceFromReference('passed', weightsOf('unmerged'))).toBe(0);
  const turns = steppers.map(({ name }) => name).filter((name, i, all) => name !== all[i - 1]);
  expect(new Set(turns).size).toBe(3);
  // The relieved island stays on standby, also after the restart.
  expect(turns.slice(3)).toEqual([turns[0]]);
  expect(steppers.length).toBeLessThanOrEqual(STEPS + ROUND);
  expect(notices.filter((sentence) => sentence.includes('optimizer state'))).toEqual([]);
});

it.runIf(IS_SOAK && PYTHON !== undefined)('[soak] a run passes to the PyTorch engine and back', async () => {
  const { invitation } = await host.submit({ file: runFile(true), name: 'engines' });
  (await source('engines')).live!.handOver!.limit(1);
  let steps = 0;
  const embedded = await join(invitation, 'attic', (home) => ++steps === 12 && home.rule(SUNSET));
  await expect.poll(() => steps, WAITING).toBeGreaterThanOrEqual(12);
  const pyTorch = { kind: 'pytorch', python: PYTHON!, device: 'cpu' } as const;
  await join(invitation, 'barn', (home) => ++steps === 26 && home.rule(SUNSET), pyTorch);
  await expect.poll(() => steps, WAITING).toBeGreaterThanOrEqual(26);
  embedded.rule(null);
  expect(await distanceFromReference('engines')).toBeLessThan(1e-4);
  expect(steps).toBe(STEPS);
});

it.runIf(IS_SOAK)('[soak] without hand-over, a change of island changes the result', async () => {
  const { invitation } = await host.submit({ file: runFile(false), name: 'control' });
  let steps = 0;
  await join(invitation, 'island-1', (home) => ++steps === 12 && home.rule(SUNSET));
  await expect.poll(() => steps, WAITING).toBeGreaterThanOrEqual(12);
  await join(invitation, 'barn', () => {});
  expect(await distanceFromReference('control')).toBeGreaterThan(1e-2);
});

it("an island that joins a new model's run midway starts with the optimizer state of another", async () => {
  const file = JSON.stringify({
    ...{ model: { layers: 1, hiddenSize: 16, heads: 1 }, tokenizer: { vocabularySize: 260 } },
    ...{ data: 'austen/persuasion.txt', sequenceLength: 8, batchSize: 2, islands: 2, stop: { steps: 'endless' } },
  });
  const { invitation } = await host.submit({ file, name: 'warm' });
  const said: string[] = [];
  let steps = 0;
  for (const name of ['attic', 'barn']) await join(invitation, name, () => steps++);
  await expect.poll(() => steps, WAITING).toBeGreaterThan(50);
  const firstStep = Promise.withResolvers<void>();
  await join(
    invitation,
    'cellar',
    () => firstStep.resolve(),
    undefined,
    (line) => said.push(JSON.stringify(line)),
  );
  await firstStep.promise;
  expect(said).toContainEqual(expect.stringContaining("continuing with the run's optimizer state"));
  await (await source('warm')).act({ kind: 'pause' });
});
