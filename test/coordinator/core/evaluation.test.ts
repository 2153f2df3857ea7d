import { describe, expect, it } from 'vitest';
import type { RunRecord } from '../../../src/coordinator/core/events.ts';
import { islandOf } from '../../../src/coordinator/core/membership/roster.ts';
import { STRATEGIES } from '../../../src/exchange/outer/strategies.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { LIES, type LieName } from '../liars.ts';
import { SHAPE, settingsFor, World, type WorldOptions } from '../world.ts';

const world = (lies: Readonly<Record<string, LieName>>, change: Partial<WorldOptions> = {}): World =>
  new World({
    settings: settingsFor({}, { evaluation: { everyMerges: 1, parts: 4 }, expectedIslands: 4 }),
    islands: 4,
    random: seededRandom(1),
    stepMs: () => 100,
    lies: Object.fromEntries(Object.entries(lies).map(([island, lie]) => [island, LIES[lie]])),
    ...change,
  });
const ofKind = <K extends RunRecord['kind']>(w: World, kind: K) =>
  w.records.filter((r): r is RunRecord & { kind: K } => r.kind === kind);
const losses = (w: World) => ofKind(w, 'evaluation').map(({ loss }) => loss);

describe('an evaluation', () => {
  it('evaluates no part twice when all results agree', () => {
    const w = world({});
    let asked = 0;
    const dispatch = w.dispatch.bind(w);
    w.dispatch = (event) => {
      if (event.kind === 'evaluated') asked++;
      dispatch(event);
    };
    w.run();
    expect(losses(w)).toEqual([3, 3, 3, 3, 3, 3]);
    expect(asked).toBe(4 * 6);
    expect(ofKind(w, 'doubted')).toEqual([]);
  });

  it('asks another island after a timeout, and asks the slow one last from then on', () => {
    const w = world({ 'island-1': 'never answers evaluate' }).run();
    expect(w.end?.status).toBe('finished');
    expect(losses(w)).toEqual([3, 3, 3, 3, 3, 3]);
    expect(ofKind(w, 'doubted')).toEqual([
      { kind: 'doubted', island: 'island-1', reason: 'it did not answer in time' },
    ]);
  });

  it('on private data asks every island once, and skips a silent one', () => {
    const settings = settingsFor({}, { evaluation: { everyMerges: 1, parts: 1, own: true }, expectedIslands: 4 });
    for (const [lies, answers] of [
      [{}, 4],
      // During the wait, another merge and its evaluation may start.
      [{ 'island-1': 'never answers evaluate' }, 3],
    ] as const) {
      const w = world(lies, { settings });
      const measured = new Map<number, string[]>();
      const dispatch = w.dispatch.bind(w);
      w.dispatch = (event) => {
        if (event.kind === 'evaluated')
          measured.set(event.evaluation, [...(measured.get(event.evaluation) ?? []), event.island]);
        dispatch(event);
      };
      w.run();
      expect([w.end?.status, w.state.lastLossMerges]).toEqual(['finished', w.state.merges]);
      expect(losses(w).length).toBeGreaterThanOrEqual(answers === 4 ? 6 : 4);
      expect(new Set(losses(w))).toEqual(new Set([3]));
      for (const islands of measured.values())
        expect([islands.length, new Set(islands).size]).toEqual([answers, answers]);
    }
  });

  it('is finished by its pending requests when the next merge follows at once', () => {
    const outer = { ...STRATEGIES.diloco(SHAPE), innerSteps: 10, fragments: 2 };
    const settings = settingsFor(outer, { steps: 300, expectedIslands: 1, evaluation: { everyMerges: 1, parts: 1 } });
    const rates = [1, 2, 3, 4, 5, 6, 7, 8].map((seed) => {
      // A pause between the merges of two fragments changes their order from then on.
      const chances = { rest: 0.02 };
      const w = world({}, { settings, islands: 1, random: seededRandom(seed), chances }).run();
      return losses(w).length / (w.state.merges / 2);
    });
    expect(Math.min(...rates)).toBeGreaterThan(0.6);
  });

  it.each(['evaluates to nothing', 'evaluates politely', 'evaluates boastfully', 'answers for others'] as const)(
    'is not misled by an island that %s',
    (lie) => {
      const w = world({ 'island-2': lie }).run();
      expect(w.end?.status).toBe('finished');
      expect(losses(w)).toEqual([3, 3, 3, 3, 3, 3]);
      expect(w.state.banned.size).toBe(0);
    },
  );

  it('needs two matching results to meet stop.loss', () => {
    const settings = settingsFor({}, { stop: { loss: 0.5 }, evaluation: { everyMerges: 1, parts: 1 } });
    const w = world({ 'island-1': 'evaluates politely' }, { settings, islands: 3 }).run();
    expect(w.runStep).toBe(50);
    expect(losses(w)).toEqual([3, 3, 3, 3, 3, 3]);
  });

  it('stops a run early when the loss no longer improves', () => {
    const settings = settingsFor({}, { stop: { patience: 2 }, evaluation: { everyMerges: 1, parts: 1 } });
    const w = world({}, { settings, islands: 3 }).run();
    expect([w.end?.status, w.runStep]).toEqual(['finished', 20]);
    expect(losses(w)).toEqual([3, 3, 3, 3]);
  });

  it('does not stop early because islands with a quantized base take over the validation', () => {
    const settings = settingsFor({}, { stop: { patience: 2 }, evaluation: { everyMerges: 1, parts: 1 } });
    const w = world({}, { settings, islands: 3 });
    const dispatch = w.dispatch.bind(w);
    w.dispatch = (event) => {
      if (event.kind !== 'evaluated') return dispatch(event);
      const [format, factor] = w.runStep < 20 ? ['none', 1] : ['nf4', 1.06];
      dispatch({ ...event, base: { format }, lossSum: event.lossSum * factor * (1 - w.runStep / 1_000) });
    };
    expect(w.run().runStep).toBe(50);
  });

  it('averages over the non-empty parts', () => {
    const w = world({}, { partTokens: [100, 100, 0, 0] }).run();
    expect(w.end?.status).toBe('finished');
    expect(losses(w)).toEqual([3, 3, 3, 3, 3, 3]);
    expect(ofKind(w, 'doubted')).toEqual([]);
  });

  it('asks the second of two islands when the first reports an empty part', () => {
    const w = world({ 'island-1': 'evaluates to nothing' }, { islands: 2 }).run();
    expect(losses(w)).toEqual([3, 3, 3, 3, 3, 3]);
  });

  it('is abandoned at once, with a reason, if no token is scored', () => {
    const w = world({}, { partTokens: [0, 0, 0, 0] }).run();
    expect(w.end?.status).toBe('finished');
    expect(ofKind(w, 'evaluation-given-up')[0]?.reason).toMatch(/^the validation data have no tokens to score/);
  });

  it('is abandoned when no island answers, and the run still finishes', () => {
    const mute = 'never answers evaluate';
    const w = world({ 'island-1': mute, 'island-2': mute, 'island-3': mute, 'island-4': mute }).run();
    expect([w.end?.status, w.runStep, w.state.lastLoss]).toEqual(['finished', 50, null]);
    const given = ofKind(w, 'evaluation-given-up');
    expect([given[0], given.at(-1)]).toMatchObject([
      { label: 'before', reason: 'no island answered in time' },
      { label: 'after', reason: 'no island answered in time' },
    ]);
    expect(ofKind(w, 'phase').at(-1)).toMatchObject({ phase: 'finished', reason: 'no island has validated the model' });
  });

  it('is abandoned at once when no island can evaluate', () => {
    const w = world({});
    const dispatch = w.dispatch.bind(w);
    w.dispatch = (event) => dispatch(event.kind === 'joined' ? { ...event, evaluates: false } : event);
    w.run();
    expect([w.end?.status, w.runStep, losses(w)]).toEqual(['finished', 50, []]);
    expect(ofKind(w, 'evaluation-given-up')[0]).toMatchObject({
      reason: expect.stringMatching(/no connected island can evaluate the model: .*--no-evaluate/),
    });
  });

  it('asks only islands that can evaluate', () => {
    const w = world({});
    const dispatch = w.dispatch.bind(w);
    const asked = new Set<string>();
    w.dispatch = (event) => {
      if (event.kind === 'evaluated') asked.add(event.island);
      dispatch(event.kind === 'joined' && event.island !== 'island-3' ? { ...event, evaluates: false } : event);
    };
    w.run();
    expect(losses(w)).toEqual([3, 3, 3, 3, 3, 3]);
    expect([...asked]).toEqual(['island-3']);
  });

  it('accepts the result of two islands out of three', () => {
    const settings = settingsFor({}, { expectedIslands: 5, evaluation: { everyMerges: 1, parts: 5 } });
    const w = world({ 'island-4': 'evaluates politely' }, { settings, islands: 5 }).run();
    expect(losses(w)).toEqual([3, 3, 3, 3, 3, 3]);
    expect(ofKind(w, 'doubted')[0]).toMatchObject({
      island: 'island-4',
      reason: 'its result differs from that of other islands',
    });
    expect(islandOf(w.state.islands, 'island-4')!.lapses).toBeGreaterThan(0);
  });
});
