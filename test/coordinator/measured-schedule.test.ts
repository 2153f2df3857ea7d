import { describe, expect, it } from 'vitest';
import { simulateWorld } from '../../src/api/simulate/simulation.ts';
import { parseWorld, type WorldFile } from '../../src/api/simulate/world-file.ts';
import { describe as worldOf } from '../../src/api/simulate.ts';
import type { Event, RunRecord } from '../../src/coordinator/core/events.ts';
import { initialState } from '../../src/coordinator/core/lifecycle/phases.ts';
import { plannedOverlapOf } from '../../src/coordinator/core/schedule/overlap.ts';
import { stepsUntilDue } from '../../src/coordinator/core/schedule/schedule.ts';
import { divideSteps } from '../../src/coordinator/core/schedule/step-shares.ts';
import type { RunSettings } from '../../src/coordinator/core/state.ts';
import { LoggedStateMachine } from '../../src/coordinator/logged-state-machine.ts';
import { describeRecord } from '../../src/coordinator/report/describe-record.ts';
import { transition } from '../../src/coordinator/state-machine.ts';
import type { RunStore } from '../../src/coordinator/store/run-store.ts';
import { NO_PROGRESS } from '../../src/exchange/protocol/messages.ts';
import { dataLeadOf } from '../../src/island/core/rounds.ts';
import { seededRandom } from '../../src/util/random.ts';
import { seeds } from '../soak.ts';
import { Numbers } from './numbers.ts';
import { type Chances, settingsFor, World } from './world.ts';

/** `outer.schedule: measured`. */

const HOME = { uplinkMbitPerS: 20, downlinkMbitPerS: 100, roundTripMs: 80 };
const TOKENS = 2_048;

/** Simulates islands with these tokens per second on home links. */
function simulate(parameters: number, steps: number, speeds: readonly number[], outer: object = {}) {
  const run = { parameters, steps, tokensPerStep: TOKENS, outer: { schedule: 'measured', ...outer } };
  const islands = speeds.map((tokensPerS, i) => ({ name: `pc${i}`, tokensPerS, ...HOME }));
  const world = worldOf(parseWorld(JSON.stringify({ run, islands }), 'world.yaml') as WorldFile, 'world.yaml');
  const records: RunRecord[] = [];
  const witness = { recorded: (record: RunRecord) => void records.push(record), lived() {}, used() {} };
  const outcome = simulateWorld(world, { witness });
  return {
    ...outcome,
    mergedSteps: outcome.mergedTokens / TOKENS,
    leastBusy: Math.min(...outcome.islands.map(({ computingShare }) => computingShare)),
    decisions: records.filter((record) => record.kind === 'schedule'),
  };
}

describe('a long run', () => {
  const MIXED = [3_750, 7_500, 15_000, 30_000];

  it.each([
    ['speeds of 1:2:4:8', 2.4e6, 3_001, MIXED],
    ['an exchange as long as 500 steps', 135e6, 9_001, [30_000, 30_000]],
    ['steps that outlast the heartbeat timeout', 42e6, 1_003, [100, 300, 500]],
  ])('keeps every island busy and trains exactly its steps with %s', (_, parameters, steps, speeds) => {
    const { status, leastBusy, mergedSteps, islands, decisions } = simulate(parameters, steps, speeds);
    expect([status, mergedSteps]).toEqual(['finished', steps * speeds.length]);
    expect(islands.reduce((sum, island) => sum + island.steps, 0)).toBe(mergedSteps);
    expect(leastBusy).toBeGreaterThan(0.9);
    expect(decisions.filter(({ soonerAlone }) => soonerAlone !== undefined)).toEqual([]);
  });

  it('takes less than a third of the time of a fixed schedule, which gives all islands the same steps', () => {
    const [measured, fixed] = [simulate(2.4e6, 2_000, MIXED), simulate(2.4e6, 2_000, MIXED, { schedule: 'fixed' })];
    expect([fixed.islands.map(({ steps }) => steps), fixed.decisions]).toEqual([MIXED.map(() => 2_000), []]);
    expect(measured.endedMs).toBeLessThan(fixed.endedMs / 3);
  });

  it('with outer.targetRounds, spends a fast link on merges, and keeps longer rounds on a slow one', () => {
    const [speeds, target] = [[300, 400, 500, 600], { targetRounds: 256 }];
    const [usual, short] = [simulate(1e6, 1_024, speeds), simulate(1e6, 1_024, speeds, target)];
    expect([short.status, short.mergedSteps]).toEqual(['finished', 4 * 1_024]);
    expect(usual.merges).toBeLessThan(70);
    expect(short.merges).toSatisfy((merges: number) => merges > 230 && merges <= 256);
    expect(short.endedMs).toBeLessThan(1.02 * usual.endedMs);
    // An update of 100 M parameters takes 20 s to upload, which is as long as four steps.
    const slow = simulate(100e6, 1_024, speeds, target);
    expect(slow.merges).toBeLessThan(short.merges / 1.5);
    expect(slow.leastBusy).toBeGreaterThan(0.9);
  });

  it('keeps a traffic cap', () => {
    const { islands, mergedSteps } = simulate(10e6, 400, [300, 600], { maxTrafficGB: 0.1 });
    expect(mergedSteps).toBe(800);
    // An island also downloads the float32 model when it joins.
    for (const { upBytes, downBytes } of islands) expect((upBytes + downBytes - 40e6) / 0.1e9).toBeCloseTo(0.95, 1);
  });

  it("keeps a lone island's link idle: a day of an 8 B model's adapter has rounds of nearly an hour", () => {
    const plain = { rate: 1, momentum: 0, upCodec: 'f32', downCodec: 'f32' };
    const { roundS, exchangeS } = simulate(42e6, 42_000, [1_000], plain).decisions.at(-1)!;
    // 168 MB take 67 s up and 13 s down.
    expect(exchangeS).toBeGreaterThan(80);
    expect(roundS).toSatisfy((seconds: number) => seconds > 3_000 && seconds < 3_700);
  });

  it('does not wait for an island that is 240 times slower, and gives its steps to the other', () => {
    const { mergedSteps, islands } = simulate(42e6, 1_000, [5, 1_200]);
    expect(islands[1]!.computingShare).toBeGreaterThan(0.9);
    expect(mergedSteps / 2_000).toBeCloseTo(1, 2);
  });

  it('says how little of its shard the slowest island reads, and nothing for equal islands', () => {
    const said = (steps: number, speeds: readonly number[]) =>
      describeRecord({ ...simulate(2.4e6, steps, speeds).decisions.at(-1)!, atS: 0 });
    // The mean of 1, 2, 4 and 8 is 3.75, and 1 / 3.75 = 27 %.
    expect(said(600, MIXED)).toMatch(/slowest one's data get 2[5-9] % of the mean steps/);
    expect(said(600, [3_750, 3_750])).not.toMatch(/shard/);
  });

  it('says so if one island would finish sooner', () => {
    const { decisions, endedMs } = simulate(135e6, 900, [20_000, 30_000]);
    expect(describeRecord({ ...decisions[0]!, atS: 0 })).toMatch(/do not finish this run sooner: pc1 alone/);
    expect((1_000 * 2 * 900 * TOKENS) / 30_000).toBeLessThan(endedMs);
  });
});

it('a run of under three minutes keeps its step counts', () => {
  const { decisions, islands } = simulate(1e5, 200, [7_500, 30_000], { adaptiveOverlap: false });
  expect([decisions, islands.map(({ steps }) => steps)]).toEqual([[], [200, 200]]);
});

it('divides steps by speed, and makes up for rounding in later rounds', () => {
  let islands = [100, 250, 700].map((stepMs) => ({ stepMs, owed: 0, sum: 0 }));
  for (let round = 0; round < 1_000; round++) {
    const shares = divideSteps(15, islands);
    expect(shares.reduce((sum, { steps }) => sum + steps, 0)).toBe(15);
    islands = islands.map((island, i) => ({ ...island, ...shares[i]!, sum: island.sum + shares[i]!.steps }));
  }
  const busyMs = islands.map(({ sum, stepMs }) => sum * stepMs);
  expect(Math.max(...busyMs) - Math.min(...busyMs)).toBeLessThanOrEqual(2 * 700);
  const withSlow = [1, 1e6, 1e6].map((stepMs) => ({ stepMs, owed: 0 }));
  expect(divideSteps(6, withSlow).map(({ steps }) => steps)).toEqual([4, 1, 1]);
});

const MEASURED = { warmUpMs: 0, trainedParameters: 1_000, validationShare: 0.03, checkpointShare: 0.01 };

describe('with real tensors', () => {
  function world(seed: number, chances: Partial<Chances>): World {
    const random = seededRandom(seed, 29);
    const outer = { schedule: 'measured', upCodec: 'int4', downCodec: 'int4', innerSteps: 6 } as const;
    const settings = settingsFor(outer, { steps: 300, measured: MEASURED });
    const made: World = new World({
      ...{ settings, islands: 3, random, chances, numbers: new Numbers(settings, random) },
      stepMs: (island) => [60, 180, 720][Number(island.at(-1)) - 1]!,
      overlapOf: (island) => plannedOverlapOf(settings, made.state, island) ?? {},
    });
    return made;
  }

  it('every island reads its data in order, without repeats or gaps', () => {
    const run = world(1, {}).run();
    expect([run.end?.status, run.mergedSteps]).toEqual(['finished', 900]);
    expect(run.islands[0]!.steps).toBeGreaterThan(8 * run.islands[2]!.steps);
    for (const { state, steps } of run.islands) expect(state.place + dataLeadOf(state)).toBe(steps);
  });

  it('does not count the merges that a rollback has skipped toward a traffic cap', () => {
    const mergesAfter = (skipped: number): number => {
      const measured = { ...MEASURED, maxRounds: 10 };
      const settings = settingsFor({ schedule: 'measured', innerSteps: 6 }, { steps: 300, measured });
      const run = new World({ settings, islands: 2, random: seededRandom(1), stepMs: () => 60 });
      run.state = { ...run.state, merges: skipped, settled: skipped, means: skipped };
      return run.run().state.merges - skipped;
    };
    expect(mergesAfter(6)).toBe(mergesAfter(0));
  });

  it('no step is merged twice, and replay decides the same, under all faults', () => {
    for (const seed of seeds(2)) {
      const run = world(seed, { crash: 0.002, cut: 0.004, stall: 0.002, kill: 0.0004, rest: 0.002 }).run();
      expect([seed, run.end?.status, run.runStep, run.upgrades]).toEqual([seed, 'finished', 300, 0]);
      expect(run.records.some(({ kind }) => kind === 'schedule')).toBe(true);
    }
  });
});

describe('one island with 100 ms steps, 5 s validations and 2 s checkpoints', () => {
  /**
   * Runs the logging state machine against a scripted island.
   * @param delayMs the owner's delay before each step
   * @param heldMs per step, a wait for slower islands before every second merge
   */
  function train(change: Partial<RunSettings>, delayMs = 0, heldMs = 0) {
    const rest = { steps: 20_000, expectedIslands: 1, leaseMs: 60_000, evaluation: { everyMerges: 2, parts: 1 } };
    const outer = { schedule: 'measured', momentum: 0.5, adaptiveOverlap: false, innerSteps: 50 } as const;
    const settings = settingsFor(outer, { ...rest, measured: MEASURED, ...change });
    const [island, log, queue] = ['pc', [] as [number, Event][], [] as (() => void)[]];
    const progress = { ...NO_PROGRESS };
    let [nowMs, saveS, steps, round] = [0, 0, 0, 0];
    const spend = (counter: 'computeS' | 'evaluateS' | 'waitS', ms: number): void => {
      nowMs += ms;
      progress[counter] += ms / 1_000;
      machine.take({ kind: 'progress', island, progress: { ...progress } });
    };
    const trainRound = (): void => {
      steps = stepsUntilDue(settings, machine.state, 0, island);
      progress.tokens += 100 * steps;
      nowMs += delayMs * steps;
      spend('computeS', 100 * steps);
      machine.take({ kind: 'due', island, fragment: 0, version: machine.state.merges, slackMs: 0 });
    };
    const store = { append: (atMs: number, event: Event) => log.push([atMs, event]) } as unknown as RunStore;
    const machine: LoggedStateMachine = new LoggedStateMachine(
      { settings, state: initialState(settings), store, nowMs: () => nowMs },
      {
        ...{ beforeTick() {}, arriving: () => [], failed: (error) => expect.unreachable(String(error)) },
        perform({ effects }) {
          for (const message of effects.flatMap((effect) => (effect.kind === 'send' ? [effect.message] : [])))
            queue.push(() => {
              if (message.kind === 'start') trainRound();
              if (message.kind === 'pull') {
                if (heldMs > 0 && round % 2 === 0) spend('waitS', heldMs * steps);
                const update = { fragment: 0, version: message.version, round: ++round, steps, tokens: 100 * steps };
                machine.take({ kind: 'contributed', island, ...update, length: 1 });
                if (machine.state.phase === 'training') queue.push(trainRound);
              }
              if (message.kind === 'evaluate') {
                spend('evaluateS', 5_000);
                machine.take({
                  kind: 'evaluated',
                  island,
                  evaluation: message.evaluation,
                  part: 0,
                  lossSum: 3,
                  tokens: 1,
                });
              }
              if (message.kind === 'checkpoint') {
                [nowMs, saveS] = [nowMs + 2_000, saveS + 2];
                machine.take({ kind: 'saved', island, checkpoint: message.checkpoint });
              }
            });
        },
      },
    );
    machine.stop();
    machine.take({ kind: 'joined', island, key: island, invitation: null, holds: [] });
    machine.take({ kind: 'ready', island, restored: null });
    while (queue.length > 0) queue.shift()!();
    machine.take({ kind: 'tick' });
    expect(machine.state.phase).toBe('finished');
    return { settings, state: machine.state, log, progress, saveS };
  }

  it('spends 2 to 3 % of its compute on validation, and at most 1 % on checkpoints', () => {
    const { progress, saveS } = train({});
    expect(progress.evaluateS / progress.computeS).toSatisfy((share: number) => share > 0.02 && share <= 0.03);
    expect(saveS / progress.computeS).toSatisfy((share: number) => share > 0.005 && share <= 0.01);
  });

  it('validates less often if each validation saves a large model, but about 30 times', () => {
    const long = { steps: 200_000, measured: { ...MEASURED, trainedParameters: 1e9, checkpointShare: undefined } };
    expect(train({ ...long, checkpointEveryMerges: 1e6 }).state.evaluations).toBeGreaterThan(60);
    const { evaluations } = train({ ...long, checkpointEveryMerges: 1e6, keepsBest: true }).state;
    expect(evaluations).toSatisfy((count: number) => count >= 25 && count <= 32);
  });

  it.each([
    // 400 MB per merge may be written every 1,080 s, but the 20,000 s of steps keep 200 rounds.
    [100e6, 200],
    // 20 MB may be written every 54 s.
    [5e6, 20_000 / 54],
  ])('limits what the merges of %d parameters write to disk', (trainedParameters, rounds) => {
    const { state } = train({
      steps: 200_000,
      checkpointEveryMerges: 1e6,
      measured: { ...MEASURED, trainedParameters },
    });
    expect(state.merges / rounds).toBeCloseTo(1, 1);
  });

  it('validates in each quarter of a short run that keeps its best model, whatever that costs', () => {
    const short = { steps: 2_000, measured: { ...MEASURED, validationShare: 0.001 } };
    expect([train(short).state.evaluations, train({ ...short, keepsBest: true }).state.evaluations]).toEqual([2, 5]);
  });

  it('keeps an explicit interval', () => {
    const { state } = train({ steps: 4_000, measured: { ...MEASURED, validationShare: undefined } });
    expect([state.merges, state.evaluations]).toEqual([80, 41]);
  });

  it("counts the owner's delays as part of a step", () => {
    const { plan } = train({}, 100).state.schedule!;
    expect(plan!.roundMs / (plan!.nextStep - plan!.runStep)).toBeCloseTo(200, -1);
  });

  it('does not count a wait before a merge as part of a step', () => {
    const { plan } = train({ checkpointEveryMerges: 1_000_000 }, 0, 100).state.schedule!;
    expect(plan!.roundMs / (plan!.nextStep - plan!.runStep)).toBeCloseTo(100, 1);
  });

  it('logs every report that the schedule depends on', () => {
    const { settings, state, log } = train({});
    const replayed = log.reduce(
      (at, [atMs, event]) => transition(settings, at, event, atMs).state,
      initialState(settings),
    );
    expect(replayed.schedule).toEqual(state.schedule);
  });
});
