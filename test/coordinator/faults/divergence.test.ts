import { describe, expect, it } from 'vitest';
import type { Effect, Event } from '../../../src/coordinator/core/events.ts';
import { islandOf } from '../../../src/coordinator/core/membership/roster.ts';
import type { RunSettings } from '../../../src/coordinator/core/state.ts';
import { LoggedStateMachine } from '../../../src/coordinator/logged-state-machine.ts';
import { transition } from '../../../src/coordinator/state-machine.ts';
import type { RunStore } from '../../../src/coordinator/store/run-store.ts';
import { NO_PROGRESS } from '../../../src/exchange/protocol/messages.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { settingsFor, World, type WorldOptions } from '../world.ts';

/** A value for the initial model and for each merge; the last one repeats. */
type Curve = readonly number[];
const H = 50;
const at = (curve: Curve, runStep: number): number => curve[Math.floor(runStep / H)] ?? curve.at(-1)!;

interface Scenario extends Partial<Pick<WorldOptions, 'islands' | 'chances' | 'lossOf'>> {
  readonly training?: Curve;
  readonly accuracy?: Curve;
  readonly settings?: Partial<RunSettings>;
}

/** A run of 12 merges, each of which is validated. By default the training loss stays at 3. */
function world(validation: Curve, { training = [3], accuracy, islands = 3, settings, ...rest }: Scenario = {}) {
  const w = new World({
    settings: settingsFor(
      { innerSteps: H },
      {
        steps: 12 * H,
        expectedIslands: islands,
        evaluation: { everyMerges: 1, parts: islands },
        divergence: { saveEveryMerges: 1, isNoisy: false },
        ...settings,
      },
    ),
    islands,
    random: seededRandom(1),
    stepMs: () => 20,
    lossOf: (_, runStep) => at(validation, runStep),
    ...rest,
  });
  const dispatch = w.dispatch.bind(w);
  w.dispatch = (event) => {
    if (event.kind === 'progress') return;
    if (event.kind !== 'evaluated') return dispatch(event);
    const progress = { ...NO_PROGRESS, tokens: 1, loss: at(training, w.runStep) };
    dispatch({ kind: 'progress', island: event.island, progress });
    dispatch(accuracy === undefined ? event : { ...event, correct: at(accuracy, w.runStep) * event.tokens });
  };
  return w;
}
function outcome(validation: Curve, scenario?: Scenario) {
  const w = world(validation, scenario).run();
  return [w.end?.status, w.runStep];
}
const FINISHED = ['finished', 600];
const RISING = [6, 4, 3, 8, 12, 20, 26];

describe('a run that diverges', () => {
  it.each([1, 2, 3])('is stopped after four high validations, with %i islands', (islands) => {
    const w = world(RISING, { islands }).run();
    expect([w.end?.status, w.end?.reason]).toEqual([
      'failed',
      'training diverged: the validation loss rose from 3.0000 at step 100 to 26.0000 at step 300',
    ]);
  });

  it('ends without a loss, and without waiting, if the stop is off and the loss overflows', () => {
    const settings = { divergence: undefined, skipsOverflow: true };
    const w = world([6, 4, 5_000], { islands: 1, settings }).run();
    expect([w.end?.status, w.state.lastLoss]).toEqual(['finished', null]);
    expect(w.nowMs).toBeLessThan(1.1 * world([6, 4, 3], { islands: 1, settings }).run().nowMs);
  });

  it('is reported when only its final model is bad, although its islands repair some of it', () => {
    expect(outcome([6.2, 6.2, 6.2, 6.2, 26], { training: [4.5], settings: { steps: 200 } })).toEqual(['failed', 200]);
  });

  it('is not mistaken for overfitting when its training loss is below the initial loss', () => {
    // Measured with outer.rate 3 and outer.momentum 0.99.
    const scenario = { training: [0, 4.04, 4.1, 4.78, 4.87], settings: { steps: 200 } };
    expect(outcome([5.7, 5.9, 10.72, 7.55, 8.53], scenario)).toEqual(['failed', 200]);
  });

  it.each([
    { isStrict: true, outcome: ['impossible', 'failed'] },
    { isStrict: false, outcome: [undefined, 'finished'] },
  ])('asks for a rollback after a moderate spike that falls slowly, if it is pretraining: $isStrict', (expected) => {
    const divergence = { saveEveryMerges: 1, isNoisy: false, maxRollbacks: 3, isStrict: expected.isStrict };
    const w = world([10, 4, 3, 5, 4.8, 4.6, 4.4, 4.2], { settings: { divergence } }).run();
    // This world saves no weights, so the run then stops.
    expect([w.state.divergence?.recovery, w.end?.status]).toEqual(expected.outcome);
  });

  it.each([
    { firstEpochSteps: 1e6, outcome: ['impossible', 'failed'] },
    { firstEpochSteps: 10, outcome: [undefined, 'finished'] },
  ])('takes a low training loss for overfitting only once data repeat: $firstEpochSteps', (expected) => {
    // Measured in a run whose text was replaced by random zeros and ones.
    const [validation, training] = [
      [6.2, 4.9, 4.51, 6.07, 6.3, 6.5, 6.63, 6.6],
      [6.2, 4.9, 4.5, 0.73],
    ];
    const { firstEpochSteps } = expected;
    const divergence = { saveEveryMerges: 1, isNoisy: false, maxRollbacks: 3, isStrict: true, firstEpochSteps };
    const w = world(validation, { training, settings: { divergence } }).run();
    expect([w.state.divergence?.recovery, w.end?.status]).toEqual(expected.outcome);
  });

  it('stops without a rollback if training has never improved the model', () => {
    const divergence = { saveEveryMerges: 1, isNoisy: false, maxRollbacks: 3 };
    const w = world([6, 20], { settings: { divergence } }).run();
    expect([w.state.divergence?.recovery, w.end?.status]).toEqual([undefined, 'failed']);
  });

  it.each([
    { validation: [6, 7, 6.5, 20], kept: { runStep: 0, loss: 6 }, recovery: undefined },
    { validation: [6, 7, 5, 20], kept: { runStep: 100, loss: 5 }, recovery: 'impossible' },
  ])('keeps no model that is worse than the initial one, with keepBest: $validation', ({ validation, ...expected }) => {
    const divergence = { saveEveryMerges: 1, isNoisy: false, maxRollbacks: 3 };
    const { state } = world(validation, { settings: { divergence, keepsBest: true } }).run();
    expect({ kept: state.divergence?.best, recovery: state.divergence?.recovery }).toMatchObject(expected);
  });

  it('keeps the initial model if its island leaves with a non-finite loss before any improvement', () => {
    const w = world([6, 7], { islands: 1, settings: { keepsBest: true } }).run(4_000);
    const reason = 'its training diverged (HELIO-2002); its log has the details';
    const { state } = transition(w.options.settings, w.state, { kind: 'left', island: 'island-1', reason }, w.nowMs);
    expect([w.state.divergence?.best?.loss, state.phase, state.divergence?.best?.loss]).toEqual([7, 'failed', 6]);
  });

  it.each([
    { validation: [6, 7], kept: 6 },
    { validation: [6, 5], kept: 5 },
  ])('keeps the better of $validation if all islands of a served run leave so', ({ validation, kept }) => {
    const open = { expectsOthers: false, hasOwnValidation: false };
    const w = world(validation, { islands: 2, settings: { keepsBest: true, open } }).run(4_000);
    const reason = 'its training diverged (HELIO-2002); its log has the details';
    let { state } = w;
    for (const island of ['island-1', 'island-2'])
      ({ state } = transition(w.options.settings, state, { kind: 'left', island, reason }, w.nowMs));
    const losses = [w.state, state].map(({ divergence }) => divergence?.best?.loss);
    expect([state.phase, losses]).toEqual(['failed', [validation[1], kept]]);
  });

  it('is stopped when it collapses to below its initial loss', () => {
    expect(outcome([6, 3, 5.5], { training: [3, 3, 5.5] })).toEqual(['failed', 250]);
  });

  it.each([false, true])('is stopped at the second loss that is not finite (private data: %s)', (own) => {
    const lossOf = (_: string, runStep: number): number => at([6, 3, 1e300], runStep);
    const w = world([], { lossOf, settings: { evaluation: { everyMerges: 1, parts: 3, own } } }).run();
    expect(w.end?.reason).toBe('training diverged: the loss is not finite or above 1000 after step 150');
  });

  it('ends when its islands leave with a non-finite loss, but not for one of them', () => {
    const ends = (reasons: readonly string[]): boolean => {
      const w = world([3], { settings: { stop: { tokens: 1 } } }).run();
      let state = { ...w.state, phase: 'training' } as typeof w.state;
      const settings = { ...w.options.settings, stop: {} };
      for (const [i, reason] of reasons.entries())
        ({ state } = transition(settings, state, { kind: 'left', island: `island-${i + 1}`, reason }, w.nowMs));
      return state.phase === 'failed';
    };
    const failed = 'its training diverged (HELIO-2002); its log has the details';
    expect([ends([failed, failed, failed]), ends([failed, failed]), ends(['bye', 'bye', failed])]).toEqual([
      true,
      false,
      false,
    ]);
  });

  it('asks for a rollback once every island has failed, although some have rejoined', () => {
    const divergence = { saveEveryMerges: 1, isNoisy: false, maxRollbacks: 3 };
    const w = world([6, 4, 3], { settings: { divergence } }).run(4_000);
    const failed = 'its training diverged (HELIO-2002); its log has the details';
    let { state } = w;
    const take = (event: Event): boolean => {
      const next = transition(w.options.settings, state, event, w.nowMs);
      ({ state } = next);
      return next.effects.some(({ kind }) => kind === 'recover');
    };
    const recovers = ['island-1', 'island-2', 'island-1', 'island-3'].map((island) => {
      const isRecovering = take({ kind: 'left', island, reason: failed });
      take({ kind: 'joined', island, key: islandOf(state.islands, island)!.key, invitation: null, holds: [] });
      take({ kind: 'ready', island, restored: null });
      return isRecovering;
    });
    expect([recovers, state.islands.training.size]).toEqual([[false, false, false, true], 3]);
  });

  it('continues under the settings of an earlier release, with no new state', () => {
    const w = world(RISING);
    Reflect.deleteProperty(w.options.settings, 'divergence');
    expect([w.run().end?.status, 'divergence' in w.state]).toEqual(['finished', false]);
  });

  it('can be resumed, and stays diverged until a validation is good', () => {
    const w = world(RISING).run();
    const { state } = transition(w.options.settings, w.state, { kind: 'recovered', trainedMs: 0 }, 0);
    expect(transition(w.options.settings, state, { kind: 'tick' }, 1).state).toMatchObject({
      phase: 'gathering',
      divergence: { diverged: { runStep: 300 }, high: undefined },
    });
  });

  it('is no longer diverged when it resumes with the stop turned off', () => {
    const w = world(RISING).run();
    const { divergence: _, ...settings } = w.options.settings;
    const { state } = transition(settings, w.state, { kind: 'recovered', trainedMs: 0 }, 0);
    expect([state.divergence?.diverged, state.divergence?.isFatal]).toEqual([undefined, undefined]);
  });
});

describe('a run is not stopped', () => {
  it('by a spike, however slowly it recovers', () => {
    expect(outcome([6, 3, 20, 1e300, 15, 12, 10, 8, 7, 6, 5, 4, 3])).toEqual(FINISHED);
  });

  it('by overfitting, unlike the same validation losses with a high training loss', () => {
    const validation = [0.69, 0.4, 0.6, 0.9, 1.3, 1.8, 2.5];
    expect(outcome(validation, { training: [0.69, 0.35, 0.2, 0.1, 0.02] })).toEqual(FINISHED);
    expect(outcome(validation, { training: validation })).toEqual(['failed', 250]);
  });

  it('by overfitting in pretraining, where the entropy of the text bounds the training loss', () => {
    // Measured in the fifth and sixth epoch of a tiny model.
    const validation = [5.7, 0.64, 0.87, 1.05, 0.99, 1.25, 1, 1.27];
    const training = [5.7, 0.56, 0.57, 0.51, 0.49, 0.46, 0.5, 0.51];
    const divergence = { saveEveryMerges: 1, isNoisy: false, maxRollbacks: 3, isStrict: true, firstEpochSteps: 10 };
    expect(outcome(validation, { training, settings: { divergence } })).toEqual(FINISHED);
    expect(outcome(validation, { training: validation, settings: { divergence } })).toEqual(['failed', 250]);
  });

  it('by held-out data that differ, unless the training loss rises or collapses', () => {
    // Measured in the first epoch on numbered lines, whose last numbers are held out.
    const validation = [5.7, 2.17, 2.06, 3.02, 2.61, 2.94, 3.14, 3.2];
    const divergence = { saveEveryMerges: 1, isNoisy: false, maxRollbacks: 3, isStrict: true, firstEpochSteps: 1e6 };
    const endingAt = (last: number) =>
      outcome(validation, { training: [5.7, 1.3, 0.96, last], settings: { divergence } });
    expect(endingAt(0.9)).toEqual(FINISHED);
    expect([endingAt(2)[0], endingAt(0.1)[0]]).toEqual(['failed', 'failed']);
  });

  it('by an overconfident classifier, unless its accuracy is lost too', () => {
    const [validation, training] = [[0.69, 0.4, 2], [0]];
    expect(outcome(validation, { training, accuracy: [0.5, 0.9, 0.85] })).toEqual(FINISHED);
    expect(outcome(validation, { training, accuracy: [0.5, 0.9, 0.55] })).toEqual(['failed', 250]);
  });

  it('by privacy noise, unless the loss doubles', () => {
    const settings = { divergence: { saveEveryMerges: 1, isNoisy: true } };
    expect(outcome([2.3, 1.5, 2.4, 2.2, 2.9, 3], { settings })).toEqual(FINISHED);
    expect(outcome([2.3, 1.5, 5], { settings })).toEqual(['failed', 250]);
  });

  const lies = { high: [3, 3, 900], 'not finite': [3, 3, 1e300], 'low at first': [0.01, 0.01, 3] };
  describe.each(Object.entries(lies))('by one evaluator whose loss is %s', (_, lie) => {
    it.each([
      [2, 1, false],
      [2, 2, false],
      [2, 2, true],
      [3, 1, false],
      [3, 3, true],
    ])('with %i islands and %i parts (private data: %s)', (islands, parts, own) => {
      const lossOf = (island: string, runStep: number): number => (island === 'island-1' ? at(lie, runStep) : 3);
      const settings = { steps: 7 * H, evaluation: { everyMerges: 1, parts, own } };
      expect(outcome([], { islands, lossOf, settings })).toEqual(['finished', 350]);
    });
  });
});

/** The events of a run, and the effects of replaying them. */
function recorded(w: World): { readonly events: readonly (readonly [Event, number])[]; readonly effects: Effect[] } {
  const events: (readonly [Event, number])[] = [];
  const dispatch = World.prototype.dispatch.bind(w);
  let { state } = w;
  w.dispatch = (event) => {
    events.push([event, w.nowMs]);
    dispatch(event);
  };
  w.run();
  const effects = events.flatMap(([event, nowMs]) => {
    const next = transition(w.options.settings, state, event, nowMs);
    ({ state } = next);
    return next.effects;
  });
  return { events, effects };
}

it('saves a large model at every tenth merge only', () => {
  const { effects } = recorded(world([4, 3], { settings: { divergence: { saveEveryMerges: 10, isNoisy: false } } }));
  expect(effects.filter(({ kind }) => kind.endsWith('-candidate'))).toMatchObject([
    { kind: 'save-candidate', merges: 10 },
    { kind: 'rank-candidate', model: { merges: 10, runStep: 500, loss: 3 } },
  ]);
});

it('logs the training losses that a verdict depends on, although progress is logged lazily', () => {
  const w = world([0.69, 0.4, 1], { settings: { steps: 2 * H } });
  const { settings } = w.options;
  let { state } = w;
  const log: (readonly [Event, number])[] = [];
  let nowMs = 0;
  const store = { append: (atMs: number, event: Event) => log.push([event, atMs]) } as unknown as RunStore;
  const handlers = { perform() {}, failed: expect.unreachable, beforeTick() {}, arriving: () => [] };
  const machine = new LoggedStateMachine({ settings, state, store, nowMs: () => nowMs }, handlers as never);
  for (const [event, atMs] of recorded(w).events) {
    nowMs = atMs;
    if (event.kind === 'evaluated')
      machine.take({ kind: 'progress', island: event.island, progress: { ...NO_PROGRESS, tokens: 1, loss: 0.125 } });
    machine.take(event);
  }
  machine.stop();
  for (const [event, atMs] of log) ({ state } = transition(settings, state, event, atMs));
  expect(state.divergence).toEqual(machine.state.divergence);
  expect(islandOf(state.islands, 'island-1')!.conduct!.score!.training!.losses).toEqual([0.125, 0.125]);
});
