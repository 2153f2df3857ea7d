import { describe, expect, it } from 'vitest';
import type { RunRecord } from '../../src/coordinator/core/events.ts';
import { allIslands } from '../../src/coordinator/core/roster.ts';
import type { OuterSettings } from '../../src/outer/settings.ts';
import { seededRandom } from '../../src/util/random.ts';
import { settingsFor, World } from './world.ts';

/** A run in which one island finds the model twice as bad as the others do; its loss falls for all. */
function trained(outer: Partial<OuterSettings>, own: boolean) {
  const evaluation = { everyMerges: 1, parts: 4, own };
  const w = new World({
    settings: settingsFor(outer, { expectedIslands: 4, evaluation }),
    islands: 4,
    random: seededRandom(1),
    stepMs: () => 100,
  });
  const dispatch = w.dispatch.bind(w);
  w.dispatch = (event) => {
    if (event.kind !== 'evaluated') return dispatch(event);
    const loss = (event.island === 'island-2' ? 2 : 1) / event.evaluation;
    dispatch({ ...event, tokens: 10, lossSum: 10 * loss, correct: event.island === 'island-2' ? 4 : 9 });
  };
  w.run();
  const evaluations = w.records.filter((r): r is RunRecord & { kind: 'evaluation' } => r.kind === 'evaluation');
  const measured = new Map(allIslands(w.state.islands).map((island) => [island.name, island.measured]));
  return { evaluations, measured };
}

describe('where each site measures on examples of its own', () => {
  it('the record says what each has found, and the run keeps the first and the last', () => {
    const { evaluations, measured } = trained({}, true);
    for (const { sites } of evaluations)
      expect(sites?.map(({ island }) => island).toSorted()).toEqual(['island-1', 'island-2', 'island-3', 'island-4']);
    const before = { loss: 2, examples: 10, accuracy: 0.4 };
    expect(measured.get('island-2')).toEqual({ before, last: { ...before, loss: 2 / evaluations.length } });
  });

  it('nothing is kept of single sites with differential privacy', () => {
    const differentialPrivacy = { epsilon: 1e9, delta: 1e-5, clip: 1, noise: 1 };
    const { evaluations, measured } = trained({ differentialPrivacy }, true);
    expect(evaluations.length).toBeGreaterThan(1);
    expect(evaluations.flatMap(({ sites = [] }) => sites)).toEqual([]);
    expect([...measured.values()]).toEqual([undefined, undefined, undefined, undefined]);
  });
});

it('where examples are everybody’s, parts say nothing of those who measure them', () => {
  const { evaluations, measured } = trained({}, false);
  expect(evaluations.length).toBeGreaterThan(1);
  expect(evaluations.every(({ sites }) => sites === undefined)).toBe(true);
  expect([...measured.values()]).toEqual([undefined, undefined, undefined, undefined]);
});
