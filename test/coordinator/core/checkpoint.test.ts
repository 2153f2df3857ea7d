import { describe, expect, it } from 'vitest';
import type { Effect, Event } from '../../../src/coordinator/core/events.ts';
import { initialState } from '../../../src/coordinator/core/lifecycle/phases.ts';
import type { RunState } from '../../../src/coordinator/core/state.ts';
import { describeRecord } from '../../../src/coordinator/report/describe-record.ts';
import { transition } from '../../../src/coordinator/state-machine.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { settingsFor, World } from '../world.ts';

const settings = settingsFor({}, { expectedIslands: 3, leaseMs: 10_000 });

/** Feeds events to the state machine; a number advances the clock by that many milliseconds. */
function play(state: RunState, events: readonly (Event | number)[], fromMs = 0) {
  const effects: Effect[] = [];
  let nowMs = fromMs;
  for (const event of events) {
    if (typeof event === 'number') nowMs += event;
    else {
      const step = transition(settings, state, event, ++nowMs);
      ({ state } = step);
      effects.push(...step.effects);
    }
  }
  return { state, effects, nowMs };
}
const names = ['a', 'b', 'c'];
const training = (): ReturnType<typeof play> => {
  const arrival = names.flatMap((island): Event[] => [
    { kind: 'joined', island, key: island, invitation: null, holds: [] },
    { kind: 'ready', island, restored: null },
  ]);
  // No island validates, so the evaluation times out.
  return play(initialState(settings), [...arrival, 120_000, { kind: 'tick' }, 120_000, { kind: 'tick' }]);
};

describe('a checkpoint', () => {
  it('names the islands that did not answer, in the state, record, store and log', () => {
    const { state, nowMs } = training();
    expect(state.phase).toBe('training');
    const checkpoint = '000001';
    const { state: after, effects } = play(
      state,
      [
        { kind: 'stop-requested' },
        { kind: 'saved', island: 'a', checkpoint },
        { kind: 'left', island: 'b', reason: 'gone' },
        { kind: 'tick' },
        10_000,
        { kind: 'tick' },
      ],
      nowMs,
    );
    expect(after.phase).toBe('interrupted');
    expect(after.committed).toEqual({ id: checkpoint, merges: 0, missing: ['b', 'c'] });
    expect(effects).toContainEqual({ kind: 'commit', checkpoint, missing: ['b', 'c'] });
    const record = effects.flatMap((e) =>
      e.kind === 'record' && e.record.kind === 'checkpoint' ? [e.record] : [],
    )[0]!;
    expect(record.missing).toEqual(['b', 'c']);
    expect(describeRecord({ ...record, atS: 0 })).toBe('checkpoint 000001 is complete at step 0; without b, c');
  });

  it('completes although saving takes longer than the interval, and is not replaced meanwhile', () => {
    const everyMerge = settingsFor({}, { steps: 100, expectedIslands: 1, checkpointEveryMerges: 1 });
    const world = new World({ settings: everyMerge, islands: 1, random: seededRandom(1), stepMs: () => 20 });
    const dispatch = world.dispatch.bind(world);
    // The island answers two merges later.
    const saving: Event[][] = [];
    world.dispatch = (event) => {
      if (event.kind === 'saved' && world.state.phase === 'training') saving[world.state.merges + 2] = [event];
      else dispatch(event);
      for (const saved of saving[world.state.merges]?.splice(0) ?? []) dispatch(saved);
    };
    const completed = world.run().records.flatMap((record) => (record.kind === 'checkpoint' ? [record] : []));
    expect(completed.map(({ checkpoint, missing }) => [Number(checkpoint), missing])).toEqual(
      [1, 4, 7, 10].map((number) => [number, []]),
    );
  });

  it('completes at once when all islands have answered', () => {
    const { state, nowMs } = training();
    const saved = names.map((island): Event => ({ kind: 'saved', island, checkpoint: '000001' }));
    const { state: after, effects } = play(state, [{ kind: 'stop-requested' }, ...saved], nowMs);
    expect(after.committed).toEqual({ id: '000001', merges: 0, missing: [] });
    const record = effects.flatMap((e) =>
      e.kind === 'record' && e.record.kind === 'checkpoint' ? [e.record] : [],
    )[0]!;
    expect(describeRecord({ ...record, atS: 0 })).toBe('checkpoint 000001 is complete at step 0');
  });

  const afterSaves = (saves: readonly (readonly [number, string])[], thenMs: number): RunState => {
    const { state, nowMs } = training();
    let [lastMs, events] = [0, [] as (Event | number)[]];
    for (const [atMs, island] of saves) {
      events = [...events, atMs - lastMs, { kind: 'saved', island, checkpoint: '000001' }];
      lastMs = atMs;
    }
    const alive = (fromMs: number, untilMs: number): (Event | number)[] => {
      const step = 5_000;
      return fromMs >= untilMs
        ? []
        : [Math.min(step, untilMs - fromMs), { kind: 'tick' }, ...alive(fromMs + step, untilMs)];
    };
    return play(state, [{ kind: 'stop-requested' }, ...events, ...alive(lastMs, thenMs)], nowMs).state;
  };

  it('waits while all islands take longer than the heartbeat timeout', () => {
    expect(afterSaves([], 150_000).phase).toBe('training');
    const saves = [60_000, 61_000, 62_000].map((atMs, i) => [atMs, names[i]!] as const);
    expect(afterSaves(saves, 62_000).committed).toMatchObject({ missing: [] });
  });

  it('waits for stragglers four times the median, and no longer', () => {
    const saves = [
      [20_000, 'a'],
      [30_000, 'b'],
    ] as const;
    expect(afterSaves(saves, 115_000).committed).toBeNull();
    expect(afterSaves(saves, 125_000)).toMatchObject({ phase: 'interrupted', committed: { missing: ['c'] } });
  });

  it('without answers ends after twenty heartbeat timeouts', () => {
    expect(afterSaves([], 195_000).committed).toBeNull();
    expect(afterSaves([], 205_000)).toMatchObject({ committed: { missing: ['a', 'b', 'c'] } });
  });
});
