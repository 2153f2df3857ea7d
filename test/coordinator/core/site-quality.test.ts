import { describe, expect, it } from 'vitest';
import type { RunRecord } from '../../../src/coordinator/core/events.ts';
import { allIslands } from '../../../src/coordinator/core/membership/roster.ts';
import type { OuterSettings } from '../../../src/exchange/outer/settings.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { settingsFor, World } from '../world.ts';

/** A run with a falling loss, in which one island reports twice the others' loss. */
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

describe('when each site validates on its own data', () => {
  it('the record lists each site’s result, and the state keeps the first and last', () => {
    const { evaluations, measured } = trained({}, true);
    for (const { sites } of evaluations)
      expect(sites?.map(({ island }) => island).toSorted()).toEqual(['island-1', 'island-2', 'island-3', 'island-4']);
    const before = { loss: 2, examples: 10, accuracy: 0.4 };
    expect(measured.get('island-2')).toEqual({ before, last: { ...before, loss: 2 / evaluations.length } });
  });

  it('no per-site result is kept under differential privacy', () => {
    const differentialPrivacy = { epsilon: 1e9, delta: 1e-5, clip: 1, noise: 1 };
    const { evaluations, measured } = trained({ differentialPrivacy }, true);
    expect(evaluations.length).toBeGreaterThan(1);
    expect(evaluations.flatMap(({ sites = [] }) => sites)).toEqual([]);
    expect([...measured.values()]).toEqual([undefined, undefined, undefined, undefined]);
  });
});

it('no per-site result is kept for shared data', () => {
  const { evaluations, measured } = trained({}, false);
  expect(evaluations.length).toBeGreaterThan(1);
  expect(evaluations.every(({ sites }) => sites === undefined)).toBe(true);
  expect([...measured.values()]).toEqual([undefined, undefined, undefined, undefined]);
});
