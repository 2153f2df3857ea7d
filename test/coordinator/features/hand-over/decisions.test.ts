import { describe, expect, it } from 'vitest';
import { islandStatusOf } from '../../../../src/coordinator/api/island-status.ts';
import type { Effect, Event } from '../../../../src/coordinator/core/events.ts';
import { initialState } from '../../../../src/coordinator/core/lifecycle/phases.ts';
import { islandOf, trainingNames } from '../../../../src/coordinator/core/membership/roster.ts';
import { fragmentCursorOf } from '../../../../src/coordinator/core/schedule/schedule.ts';
import { type RunSettings, runStepOf } from '../../../../src/coordinator/core/state.ts';
import { transition } from '../../../../src/coordinator/state-machine.ts';
import { NO_PROGRESS } from '../../../../src/exchange/protocol/messages.ts';
import { batchAt } from '../../../../src/exchange/protocol/ranges.ts';
import { explainedStatus } from '../../../../src/exchange/protocol/status.ts';
import { settingsFor } from '../../world.ts';

/** A run of one island's steps, in rounds of 10, whose islands the test plays. */
function runOf(maxIslands: number | null, names: readonly string[], more: Partial<RunSettings> = {}) {
  const evaluation = { everyMerges: 1_000, parts: 0 };
  const own = { expectedIslands: 1, handsOver: true, evaluation, checkpointEveryMerges: 1_000, ...more } as const;
  const settings = settingsFor({}, { ...own, work: { totalSteps: more.steps ?? 50 } });
  const spent = new Map<string, typeof NO_PROGRESS>();
  const run = {
    settings,
    state: initialState(settings),
    nowMs: 0,
    effects: [] as Effect[],
    /** The batches that were merged, by their number in the data order. */
    batches: [] as number[],
    take(event: Event): void {
      const { state, effects } = transition(settings, run.state, event, run.nowMs);
      // The state is stored as JSON.
      run.state = JSON.parse(JSON.stringify(state));
      run.effects.push(...effects);
    },
    join(island: string): void {
      run.take({ kind: 'joined', island, key: island, invitation: null, holds: [], follows: 'ranges' });
      run.take({ kind: 'ready', island, restored: null });
    },
    training: () => trainingNames(run.state.islands),
    upload(island: string, steps: number): void {
      const { version, round } = fragmentCursorOf(settings, run.state, 0, island);
      run.take({ kind: 'contributed', island, fragment: 0, version, round: round + 1, steps, tokens: 100 * steps });
    },
    /** Every training island takes the steps that it is given. @returns their numbers */
    round(stepS: (island: string) => number = () => 1): readonly number[] {
      const given = run.training().map((island) => ({ island, ...fragmentCursorOf(settings, run.state, 0, island) }));
      const roundS = Math.max(...given.map(({ island, stepsUntilDue }) => stepsUntilDue * stepS(island)));
      run.nowMs += 1_000 * roundS;
      for (const { island, version, stepsUntilDue, ranges } of given) {
        for (let i = 0; i < stepsUntilDue; i++) run.batches.push(batchAt(ranges!, i)!);
        const [before, busyS] = [spent.get(island) ?? NO_PROGRESS, stepsUntilDue * stepS(island)];
        const [computeS, waitS] = [before.computeS + busyS, before.waitS + roundS - busyS];
        const progress = { ...before, computeS, waitS, tokens: before.tokens + 100 * stepsUntilDue };
        spent.set(island, progress);
        run.take({ kind: 'progress', island, progress });
        run.take({ kind: 'due', island, fragment: 0, version, slackMs: 0 });
      }
      for (const { island, stepsUntilDue } of given) run.upload(island, stepsUntilDue);
      return given.map(({ stepsUntilDue }) => stepsUntilDue);
    },
  };
  run.take({ kind: 'islands-limited', maxIslands });
  for (const name of names) run.join(name);
  return run;
}

const SUNSET = explainedStatus('away', 'no-sun', null);
const toldTo = (effects: readonly Effect[], name: string): readonly string[] =>
  effects.flatMap((effect) => {
    if (!('island' in effect) || effect.island !== name) return [];
    return [effect.kind === 'send' ? effect.message.kind : effect.kind];
  });

describe('an island on standby', () => {
  it('gets the model and the merges, but is never started or pulled', () => {
    const run = runOf(1, ['attic', 'barn']);
    run.round();
    expect(toldTo(run.effects, 'barn')).toEqual(['send-state', 'lease', 'wait', 'standing']);
    expect(run.effects.find(({ kind }) => kind === 'merge')).toMatchObject({ receivers: ['attic', 'barn'] });
    const status = islandStatusOf(run.settings, run.state, islandOf(run.state.islands, 'barn')!);
    expect(status).toMatchObject({ state: 'holding', reason: 'standby' });
  });

  it("takes over only after its predecessor's steps and optimizer state have arrived", () => {
    const run = runOf(1, ['attic', 'barn']);
    run.take({ kind: 'standing', island: 'attic', standing: SUNSET, due: [{ fragment: 0, version: 0 }] });
    run.upload('attic', 4);
    run.take({ kind: 'tick' });
    expect([runStepOf(run.state), run.training()]).toEqual([4, []]);
    run.take({ kind: 'handed-over', name: 'attic' });
    expect(toldTo(run.effects, 'barn').slice(-3)).toEqual(['load-optimizer', 'start', 'lease']);
    run.take({ kind: 'standing', island: 'attic', standing: explainedStatus('training', 'at-work', null) });
    expect(run.training()).toEqual(['barn']);
  });

  it('leaves a disconnected island one heartbeat timeout to return with its round', () => {
    const run = runOf(1, ['attic', 'barn']);
    run.take({ kind: 'left', island: 'attic', reason: 'closed', because: 'connection-lost' });
    run.nowMs += run.settings.leaseMs - 1;
    run.take({ kind: 'tick' });
    expect(run.training()).toEqual([]);
    run.nowMs += 1;
    run.take({ kind: 'tick' });
    expect(run.training()).toEqual(['barn']);
  });

  it('cannot have steps merged', () => {
    const run = runOf(1, ['attic', 'barn']);
    run.take({ kind: 'due', island: 'barn', fragment: 0, version: 0, slackMs: 0 });
    run.round();
    expect(toldTo(run.effects, 'barn')).not.toContain('pull');
  });
});

describe('further islands', () => {
  const everyBatchOnce = (steps: number): readonly number[] => [...Array(steps).keys()];

  it('shorten the run, follow the limit, and train every batch once', () => {
    const run = runOf(3, ['attic', 'barn', 'cellar', 'den'], { steps: 77 });
    expect([run.round(), run.training().length]).toEqual([[10], 3]);
    run.take({ kind: 'islands-limited', maxIslands: 1 });
    expect(run.round()).toEqual([10, 10, 10]);
    run.take({ kind: 'islands-limited', maxIslands: 2 });
    expect([run.round(), run.round()]).toEqual([[10], [10, 10]]);
    expect(run.round().toSorted()).toEqual([3, 4]);
    expect(run.batches.toSorted((a, b) => a - b)).toEqual(everyBatchOnce(77));
    expect(run.state.phase).toBe('concluding');
  });

  it('share the first round if they are ready before it, up to the limit', () => {
    const run = runOf(2, ['attic', 'barn', 'cellar'], { evaluation: { everyMerges: 1_000, parts: 1 } });
    run.take({ kind: 'evaluated', island: 'attic', evaluation: run.state.evaluations, part: 0, lossSum: 3, tokens: 1 });
    expect([run.round(), run.batches]).toEqual([[10, 10], everyBatchOnce(20)]);
  });

  it('take steps by their speed in a measured schedule', () => {
    const run = runOf(null, ['attic', 'barn'], { steps: 1_000, measured: { warmUpMs: 0, trainedParameters: 100 } });
    const rounds = [];
    while (run.state.phase === 'training') rounds.push(run.round((island) => (island === 'attic' ? 1 : 3)));
    const [fast, slow] = rounds[4]!;
    expect(fast! / slow!).toBeCloseTo(3, 0);
    expect(run.batches.toSorted((a, b) => a - b)).toEqual(everyBatchOnce(1_000));
  });
});
