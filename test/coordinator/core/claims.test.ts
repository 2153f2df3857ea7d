import { describe, expect, it } from 'vitest';
import type { Event } from '../../../src/coordinator/core/events.ts';
import { maxUpdateNorm } from '../../../src/coordinator/core/faults/index.ts';
import { initialState } from '../../../src/coordinator/core/lifecycle/phases.ts';
import {
  boundedClaim,
  dueFromMs,
  isConsistent,
  maxProgress,
  medianPace,
  UNKNOWN_PACE,
} from '../../../src/coordinator/core/merge/claims.ts';
import { transition } from '../../../src/coordinator/state-machine.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { LIES, type LieName } from '../liars.ts';
import { settingsFor, World } from '../world.ts';

const settings = settingsFor({ innerSteps: 10, overlapSteps: 5 });
const since = (ms: number) => ({ ...UNKNOWN_PACE, workSinceMs: ms, receivedMs: ms });

describe('a bounded claim', () => {
  it.each([
    ['accepted in full if there was enough time', 0.01, since(0), 10, { steps: 10, tokens: 1_000 }],
    ['capped at 64 times the usual speed', 0.01, since(0), 1e6, { steps: 640, tokens: 64_000 }],
    ['capped at a few rounds if the usual speed is unknown', null, since(0), 1e6, { steps: 60, tokens: 6_000 }],
    ['capped at a few rounds if the start time is unknown', 0.01, UNKNOWN_PACE, 1e6, { steps: 60, tokens: 6_000 }],
  ])('is %s', (_, pace, own, claimedSteps, believed) => {
    const claim = { claimedSteps, claimedTokens: 100 * claimedSteps };
    expect(boundedClaim(settings, { pace }, own, claim, 1_000)).toEqual(believed);
  });

  it('has no more tokens than its steps can hold', () => {
    const claim = { claimedSteps: 10, claimedTokens: Number.MAX_SAFE_INTEGER };
    expect(isConsistent(settings, claim)).toBe(false);
    expect(boundedClaim(settings, { pace: 0.01 }, since(0), claim, 1_000)).toEqual({ steps: 10, tokens: 1_000 });
    expect(isConsistent(settings, { claimedSteps: 10, claimedTokens: 1_000 })).toBe(true);
    // Skipped steps have no tokens.
    expect(isConsistent(settings, { claimedSteps: 10, claimedTokens: 300 })).toBe(true);
  });

  it('limits how far claimed steps widen the norm bound', () => {
    const fragment = { pace: 0.01, lengths: ['a', 'b', 'c'].map((island) => ({ island, length: 1, steps: 10 })) };
    const claim = { claimedSteps: 1e12, claimedTokens: 1e14 };
    expect(maxUpdateNorm(settings, fragment, since(0), claim, 1_000)).toBe(64_000);
  });

  it('uses the median speed of at least three islands', () => {
    const vote = (island: string, stepsPerMs: number) => ({ island, length: 1, steps: 1, stepsPerMs });
    expect(medianPace([vote('a', 1), vote('b', 2)])).toBeNull();
    expect(medianPace([vote('a', 1), vote('b', 2), vote('liar', 1e9)])).toBe(2);
  });

  it('is due no sooner than a quarter of the median round time', () => {
    expect(dueFromMs(settings, { pace: 0.01 }, since(500), 10, 600)).toBe(750);
    expect(dueFromMs(settings, { pace: 0.01 }, since(500), 10, 800)).toBe(800);
    expect(dueFromMs(settings, { pace: null }, since(500), 10, 600)).toBe(600);
  });

  it('advances the run by at most four times the mean steps, without the fastest quarter', () => {
    expect([[], [500], [500, 50]].map(maxProgress)).toEqual([0, 500, 500]);
    expect(
      [
        [500, 500, 500],
        [500, 0, 0, 0],
        [500, 1, 0],
        [500, 500, 100, 100],
      ].map(maxProgress),
    ).toEqual([2_000, 0, 2, expect.closeTo(933.3, 1)]);
  });
});

describe('a run with long rounds and an island that is due at once', () => {
  const long = {
    steps: 2_000,
    expectedIslands: 4,
    evaluation: { everyMerges: 1_000, parts: 4 },
    checkpointEveryMerges: 1_000,
  };
  const run = (outer: Parameters<typeof settingsFor>[0], lie: LieName, islands = 4, stop = {}): World =>
    new World({
      settings: settingsFor({ innerSteps: 100, graceS: 1, ...outer }, { ...long, stop, expectedIslands: islands }),
      islands,
      random: seededRandom(3),
      stepMs: () => 100,
      lies: { 'island-2': LIES[lie] },
    }).run();
  const honestSteps = (w: World): number =>
    Math.min(...w.islands.filter(({ lie }) => lie === undefined).map((i) => i.steps));

  it.each([
    ['rounds', {}],
    ['a quorum of one with overlap', { quorum: 1, overlapSteps: 10, fragments: 2 }],
    ['rounds of a synchronous start', { startSteps: 3 }],
  ] as const)('does not end before the others have trained: %s', (_, outer) => {
    for (const islands of [3, 4, 8]) {
      const w = run(outer, 'is due at once', islands);
      expect([islands, w.end?.status, w.runStep]).toEqual([islands, 'finished', 2_000]);
      expect(honestSteps(w)).toBeGreaterThan(2_000 / 4);
    }
  });

  it.each(['claims all tokens there are', 'claims all steps there are'] as const)(
    'does not reach stop.tokens because of an island that %s',
    (lie) => {
      const w = run({}, lie, 5, { tokens: 200_000 });
      expect(w.end?.status).toBe('finished');
      const honest = w.islands
        .filter(({ lie }) => lie === undefined)
        .reduce((sum, island) => sum + 100 * island.steps, 0);
      // Four honest islands train beside one that may claim 64 times as much as each.
      expect(honest).toBeGreaterThan(200_000 / ((4 + 64) / 4));
      expect(w.state.mergedTokens).toBeLessThan(1e7);
    },
  );
});

describe('an island that answers slowly, or overstates its speed', () => {
  const run = (lie: LieName | undefined, outer: Parameters<typeof settingsFor>[0] = {}, steps = 400): World =>
    new World({
      settings: settingsFor(
        { graceS: 1, ...outer },
        { steps, expectedIslands: 4, evaluation: { everyMerges: 1_000, parts: 4 } },
      ),
      islands: 4,
      random: seededRandom(3),
      stepMs: () => 100,
      lies: lie === undefined ? {} : { 'island-2': LIES[lie] },
    }).run();

  it('delays merges once, not at every missed pull', () => {
    const [fair, w] = [run(undefined), run('never hands in')];
    expect([w.end?.status, w.runStep]).toEqual(['finished', 400]);
    // The minimum pull timeout of one second per merge, plus one heartbeat timeout.
    expect(w.nowMs).toBeLessThan(fair.nowMs + fair.merges.length * 1_100 + 10_000);
  });

  it('cannot shrink the others’ rounds to one step', () => {
    const bySpeed = { pull: 'due', quorum: 1, maxStaleness: 20, stepsBySpeed: true, innerSteps: 200 } as const;
    const steps = run('claims to be infinitely fast', bySpeed, 2_000)
      .records.filter((record) => record.kind === 'merge')
      .flatMap(({ contributions }) => contributions.filter(({ island }) => island !== 'island-2'))
      .map((contribution) => contribution.steps);
    // Once three islands have reported their speed: an eighth of 200.
    expect(Math.min(...steps.slice(4, 40))).toBeGreaterThanOrEqual(25);
  });
});

describe('the tokens of an update', () => {
  it('are bounded, also when an old log claims more', () => {
    const state = initialState(settings);
    const events = [
      { kind: 'joined', island: 'a', key: 'a', invitation: null, holds: [] },
      { kind: 'ready', island: 'a', restored: null },
    ] as const;
    let now = state;
    for (const event of events) now = transition({ ...settings, expectedIslands: 1 }, now, event, 0).state;
    for (const part of [0, 1])
      now = transition(
        { ...settings, expectedIslands: 1 },
        now,
        { kind: 'evaluated', island: 'a', evaluation: 1, part, lossSum: 3, tokens: 1 },
        1,
      ).state;
    for (const event of [
      { kind: 'due', island: 'a', fragment: 0, version: 0, slackMs: 0 },
      {
        kind: 'contributed',
        island: 'a',
        fragment: 0,
        version: 0,
        round: 1,
        steps: 10,
        tokens: Number.MAX_SAFE_INTEGER,
      },
    ] as const)
      now = transition({ ...settings, expectedIslands: 1 }, now, event, 1_000).state;
    expect([now.merges, now.mergedTokens]).toEqual([1, 1_000]);
  });
});

it('a slow first round does not delay later rounds', () => {
  const names = ['a', 'b', 'c'];
  const three = settingsFor({ innerSteps: 10 }, { expectedIslands: 3, steps: 1_000, leaseMs: 1e9 });
  let [state, nowMs] = [initialState(three), 0];
  const tell = (event: Event): void => {
    ({ state } = transition(three, state, event, nowMs));
  };
  const validate = (): void => {
    for (const part of state.evaluation === null ? [] : [0, 1])
      tell({ kind: 'evaluated', island: 'a', evaluation: state.evaluation!.id, part, lossSum: 1, tokens: 1 });
  };
  for (const island of names) tell({ kind: 'joined', island, key: island, invitation: null, holds: [] });
  for (const island of names) tell({ kind: 'ready', island, restored: null });
  validate();
  const tookMs = [600_000, 5_000, 5_000, 5_000, 5_000, 5_000].map((workMs, version) => {
    const sinceMs = nowMs;
    nowMs += workMs;
    for (const island of names) tell({ kind: 'due', island, fragment: 0, version, slackMs: 1e6 });
    for (; state.fragments[0]!.stage.kind !== 'pulling'; nowMs += Math.max(250, (nowMs - sinceMs) / 100))
      tell({ kind: 'tick' });
    const work = { kind: 'contributed', fragment: 0, version, round: version + 1, steps: 10, tokens: 1_000 } as const;
    for (const island of names) tell({ ...work, island, length: 1 });
    validate();
    return nowMs - sinceMs;
  });
  expect(state.merges).toBe(6);
  expect(tookMs[5]).toBeLessThan(6_000);
});
