import { readFileSync } from 'node:fs';
import path from 'node:path';
import { afterEach, beforeAll, expect, it, onTestFinished, vi } from 'vitest';
import { hostOptions } from '../../src/api/host-options.ts';
import { JOIN_DEFAULTS } from '../../src/api/join/options.ts';
import { joinRun } from '../../src/api/join.ts';
import { WorkerAggregation } from '../../src/coordinator/aggregation/worker-aggregation.ts';
import { runStepOf } from '../../src/coordinator/core/state.ts';
import type { LiveRecord } from '../../src/coordinator/report/records.ts';
import { openRun } from '../../src/coordinator/run/lifecycle/open-run.ts';
import { StepVerifier } from '../../src/coordinator/run/verification/steps/step-verifier.ts';
import { SqlRunStore } from '../../src/coordinator/store/sql-store.ts';
import { RunHost } from '../../src/host/host.ts';
import { IS_SOAK } from '../soak.ts';
import { scratch } from './command.ts';
import { lightRun } from './light-run.ts';

/**
 * A real host and island in this process, and the test in the role of the verifier. Plain SGD has no inner state, so a
 * run that repeats its steps must end with the same bits as an undisturbed run. The outer optimizer has momentum, and
 * the result is a tail average.
 */
const RUN = {
  islands: 1,
  inner: { optimizer: 'sgd', sgdMomentum: 0, rate: 0.3 },
  outer: {
    strategy: 'diloco',
    schedule: 'fixed',
    innerSteps: 4,
    rate: 0.7,
    momentum: 0.6,
    tailAverage: 2,
    upCodec: 'f32',
  },
  checkpoints: { everyMerges: 2, keepBest: false },
  stop: { steps: 32 },
};
const REASON = 'the work of attic failed verification';

afterEach(() => void vi.restoreAllMocks().unstubAllEnvs());

async function hostedRun(
  runFile: Record<string, unknown> = RUN,
  onEnd: (close: () => Promise<void>) => void = onTestFinished,
) {
  const folder = scratch();
  const runs = path.join(folder, 'runs');
  const environment = { HELIOTROPE_HOME: path.join(folder, 'home') };
  const opened = await openRun({ kind: 'file', file: lightRun(folder, 'tiny', runFile), runs });
  const records: LiveRecord[] = [];
  const atStep = new Map<number, () => void>();
  const host = await RunHost.open({
    ...hostOptions(
      { lan: false, heartbeatTimeout: 60, storeTimeout: 60 },
      { host: '127.0.0.1', port: 0 },
      { runs, environment },
    ),
    ...{ folder: opened.folder, dataRoots: [], isLasting: false },
    emit(_, line) {
      if (line.kind !== 'record') return;
      records.push(line.record);
      if (line.record.kind !== 'merge') return;
      for (const [step, act] of atStep) if (step <= line.record.runStep && atStep.delete(step)) act();
    },
  });
  const run = await host.begin(opened);
  const live = () => {
    if (run.stage.kind !== 'live') throw new Error(`the run is ${run.stage.kind}`);
    return run.stage;
  };
  const join = () => {
    const leave = new AbortController();
    const options = { ...JOIN_DEFAULTS, name: 'honest', threads: 1, engine: 'embedded', device: 'cpu' } as const;
    const left = joinRun(live().life.invitation, options, { environment, signal: leave.signal, notify: () => {} });
    onEnd(async () => leave.abort());
    return async () => {
      leave.abort();
      await left;
    };
  };
  onEnd(() => host.close());
  const until = (stage: typeof run.stage.kind) => vi.waitFor(() => expect(run.stage.kind).toBe(stage), WAIT);
  return {
    ...{ run, records, atStep, live, join, until },
    points: () => live().life.restorePoints,
    resume: () => run.begin(() => openRun({ kind: 'resume', folder: opened.folder })),
    read: (file: string) => readFileSync(path.join(opened.folder, file)),
  };
}
const WAIT = { timeout: 300_000 };

let undisturbed: Buffer;
beforeAll(async () => {
  const closing: (() => Promise<void>)[] = [];
  const { join, until, read } = await hostedRun(RUN, (close) => closing.push(close));
  join();
  await until('over');
  undisturbed = read('model.safetensors');
  for (const close of closing) await close();
}, WAIT.timeout);

it(
  'repeats the steps since a restore point, across a crash before and after the rollback is stored',
  async () => {
    const { run, records, atStep, live, join, until, points, resume, read } = await hostedRun();
    atStep.set(8, () => points().save('attic'));
    atStep.set(16, () => points().save('later'));
    atStep.set(24, () => points().rollBack('attic', REASON));
    vi.spyOn(SqlRunStore.prototype, 'rollBack').mockRejectedValueOnce(new Error('crashed'));
    join();
    await until('failed');

    await resume();
    expect(runStepOf(live().life.server.state)).toBe(24);
    points().rollBack('attic', REASON);
    // An interrupted rollback is repeated, so a second call must have no effect.
    points().rollBack('attic', REASON);
    atStep.set(12, () => live().life.server.fail(new Error('crashed')));
    await until('failed');

    await resume();
    expect(live().source.now().standing.next?.what).toContain(`returned from step 24 to step 8: ${REASON}.`);
    // This point held the cheater's work, and has moved back.
    atStep.set(20, () => points().rollBack('later', 'another cheat'));
    await until('over');
    expect(run.stage).toMatchObject({
      summary: {
        ...{ status: 'finished', steps: 32, merges: 6 + 3 + 6 },
        rollbacks: [
          { fromStep: 24, toStep: 8, reason: REASON },
          { fromStep: 20, toStep: 8 },
        ],
      },
    });
    expect(read('model.safetensors').equals(undisturbed)).toBe(true);
    const versions = records.flatMap((record) => (record.kind === 'merge' ? [record.version] : []));
    expect(versions).toEqual([...new Set(versions)].toSorted((a, b) => a - b));
    const counted = records.find((record) => record.kind === 'merge' && record.runStep === 8)!.mergedSteps;
    expect(counted).toBeGreaterThan(0);
    expect(records.find(({ kind }) => kind === 'rollback')).toMatchObject({ mergedSteps: counted });
    expect(String(read('events.log'))).toContain(`the run returns from step 24 to step 8: ${REASON}`);
  },
  WAIT.timeout,
);

it(
  'finishes only after its checks, through a stop and a restart, and trains again after a late verdict',
  async () => {
    // Samples read the checkpoints that this rollback deletes.
    vi.stubEnv('TEST_REAL_SAMPLES', '1');
    const { run, records, live, join, until, points, resume, read } = await hostedRun();
    const endless = vi.spyOn(StepVerifier.prototype, 'finish').mockImplementation(async (signal) => {
      if (!signal!.aborted) await new Promise((resolve) => signal!.addEventListener('abort', resolve));
    });
    const verifies = async () => {
      await vi.waitFor(() => expect(live().source.now()).toMatchObject({ standing: { reason: 'run-verifies' } }), WAIT);
      await live().source.checkpoints();
    };
    points().save('attic');
    join();
    await verifies();
    run.stop();
    await until('over');
    expect(run.stage).toMatchObject({ summary: { status: 'interrupted' } });
    await resume();
    await verifies();
    await run.handOver();
    await resume();
    await verifies();
    expect(records).not.toContainEqual(expect.objectContaining({ phase: 'finished' }));

    const { blobs, store } = live().life;
    endless.mockRestore();
    points().rollBack('attic', REASON);
    await vi.waitFor(() => expect(live().source.now()).toMatchObject({ state: 'gathering', runStep: 0 }), WAIT);
    await expect.poll(() => live().source.checkpoints(), WAIT).toEqual([]);
    expect(await store.checkpoints()).toEqual([]);
    expect([await store.pinned('best'), await store.restorePointIds()]).toEqual([undefined, []]);
    expect((await blobs.list()).toSorted()).toEqual((await store.blobs()).toSorted());
    join();
    await until('over');
    expect(run.stage).toMatchObject({ summary: { status: 'finished', rollbacks: [{ fromStep: 32, toStep: 0 }] } });
    expect(read('model.safetensors').equals(undisturbed)).toBe(true);
  },
  WAIT.timeout,
);

/** Every merge is validated, so a spike is sustained after 100 steps. */
const SPIKY = {
  islands: 1,
  stop: { totalSteps: 260 },
  evaluation: { tokens: 512, everyMerges: 1 },
  checkpoints: { everyMerges: 5 },
  outer: { innerSteps: 20 },
};

/** Makes the merges overshoot while `isSpiking`, as corrupt updates would. */
function injectSpike(isSpiking: () => boolean, rate = 40): void {
  const { merge } = WorkerAggregation.prototype;
  vi.spyOn(WorkerAggregation.prototype, 'merge').mockImplementation(function (this: WorkerAggregation, ...given) {
    const [fragment, weights, later, rates] = given;
    return merge.call(this, fragment, weights, later, isSpiking() ? { rate, momentum: 0 } : rates);
  });
}

it(
  'recovers from a loss spike by itself, also across a crash, and trains the planned steps on other batches',
  async () => {
    const { run, records, atStep, join, until, resume, read } = await hostedRun(SPIKY);
    let isSpiking = false;
    atStep.set(80, () => (isSpiking = true));
    injectSpike(() => isSpiking);
    vi.spyOn(SqlRunStore.prototype, 'rollBack').mockRejectedValueOnce(new Error('crashed'));
    join();
    await until('failed');
    isSpiking = false;
    await resume();
    await until('over');

    const summary = JSON.parse(String(read('summary.json')));
    const [{ fromStep, toStep, reason }] = summary.rollbacks;
    expect([summary.status, summary.rollbacks.length, toStep]).toEqual(['finished', 1, 80]);
    expect(reason).toMatch(new RegExp(`the validation loss rose from .*the ${fromStep - toStep} batches since then`));
    expect(summary.work).toMatchObject({ steps: 260, isShort: false, coverage: { cause: 'loss-spike' } });
    const before = records.find((record) => record.kind === 'evaluation' && record.runStep === 80);
    expect(summary.validationLoss.after).toBeLessThan((before as { loss: number }).loss);
    expect(run.stage).toMatchObject({ summary: { steps: 260 } });
    expect(String(read('events.log'))).toContain(`the run returns from step ${fromStep} to step 80`);
  },
  WAIT.timeout,
);

it(
  'keeps its only island through a spike that makes the training loss infinite',
  async () => {
    const { records, atStep, join, until, read } = await hostedRun({ ...SPIKY, stop: { totalSteps: 120 } });
    let isSpiking = false;
    atStep.set(40, () => (isSpiking = true));
    atStep.set(60, () => (isSpiking = false));
    injectSpike(() => isSpiking, 1e15);
    join();
    await until('over');
    const { status, steps, rollbacks } = JSON.parse(String(read('summary.json')));
    expect([status, steps, rollbacks]).toMatchObject(['finished', 120, [{ fromStep: 60, toStep: 40 }]]);
    expect(records).toContainEqual(expect.objectContaining({ reason: expect.stringContaining('(HELIO-2002)') }));
  },
  WAIT.timeout,
);

it(
  'stops with its best model if the spike returns after three rollbacks',
  async () => {
    const { atStep, join, until, read } = await hostedRun(SPIKY);
    let isSpiking = false;
    atStep.set(80, () => (isSpiking = true));
    injectSpike(() => isSpiking);
    join();
    await until('over');
    const { status, rollbacks, diverged } = JSON.parse(String(read('summary.json')));
    expect([status, rollbacks.length, diverged.keptStep]).toEqual(['failed', 3, 80]);
    expect(diverged.what).toContain('3 rollbacks did not help');
  },
  WAIT.timeout,
);

it.runIf(IS_SOAK)(
  '[soak] ends within 1 % of the undisturbed loss with the default optimizers and a hand-over',
  async () => {
    const lossOf = async (isDisturbed: boolean): Promise<number> => {
      const { records, atStep, join, until, points, read } = await hostedRun({
        islands: 1,
        context: 64,
        evaluation: { tokens: 1024 },
        checkpoints: {},
        outer: {},
        stop: { steps: 120 },
      });
      if (isDisturbed) {
        atStep.set(40, () => points().save('attic'));
        atStep.set(80, () => points().rollBack('attic', REASON));
      }
      join();
      await until('over');
      expect(String(read('run.yaml'))).toContain('handOver: true');
      expect(records.filter(({ kind }) => kind === 'rollback')).toHaveLength(Number(isDisturbed));
      return JSON.parse(String(read('summary.json'))).validationLoss.after;
    };
    const [disturbed, usual] = [await lossOf(true), await lossOf(false)];
    expect(Math.abs(disturbed / usual - 1)).toBeLessThan(0.01);
  },
  WAIT.timeout,
);
