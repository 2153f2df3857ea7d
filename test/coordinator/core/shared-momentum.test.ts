import { expect, it } from 'vitest';
import { Aggregation } from '../../../src/coordinator/aggregation/aggregation.ts';
import { packWhole } from '../../../src/exchange/outer/encoded-fragment.ts';
import { cutIntoFragments } from '../../../src/exchange/outer/fragments/fragments.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { settingsFor, World } from '../world.ts';

const finished = (shareMomentumEvery?: number): World => {
  const settings = settingsFor({ innerSteps: 5, shareMomentumEvery }, { steps: 70 });
  return new World({ settings, islands: 3, random: seededRandom(1), chances: {}, stepMs: () => 100 }).run();
};

it('momentum is merged at its own interval, and at the last step', () => {
  const merges = finished(6).merges.filter(({ fragment }) => fragment === 1);
  expect(merges.map(({ contributions }) => contributions[0]!.steps)).toEqual([30, 30, 10]);
});

it('momentum merges add no tokens and trigger no validation', () => {
  const { mergedTokens, evaluations } = finished().state;
  expect(finished(3).state).toMatchObject({ mergedTokens, evaluations });
});

it('momentum is averaged plainly while the model takes an outer step, also in a replay', () => {
  const { outer } = settingsFor({ rate: 0.5, momentum: 0.5, shareMomentumEvery: 1, upCodec: 'f32', downCodec: 'f32' });
  const tensors = ['w', 'w:momentum'].map((name) => ({ name, elements: 1, role: 'other' }) as const);
  const fresh = () => new Aggregation(cutIntoFragments(tensors, 2, 'balanced'), outer, {});
  const [live, replayed] = [fresh(), fresh()];
  for (const fragment of [0, 1]) {
    live.contribute(fragment, 'a', packWhole(Float32Array.of(2)));
    live.contribute(fragment, 'b', packWhole(Float32Array.of(6)));
    const weights = ['a', 'b'].map((island) => ({ island, weight: 1 }));
    replayed.follow(fragment, live.merge(fragment, weights).delta);
  }
  for (const each of [live, replayed])
    expect([...each.array('parameters', 0), ...each.array('parameters', 1)]).toEqual([3, 4]);
});
