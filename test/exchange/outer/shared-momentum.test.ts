import { expect, it } from 'vitest';
import { contributionOf, mergeFragment } from '../../../src/exchange/outer/merge.ts';
import { freshFragment } from '../../../src/exchange/outer/outer-optimizer.ts';
import { mergeRuleOf } from '../../../src/exchange/outer/shared-momentum.ts';
import { STRATEGIES } from '../../../src/exchange/outer/strategies.ts';

it('hides the outer momentum from the averaging rule for the inner-momentum fragment', () => {
  const fedavg = STRATEGIES.fedavg({ islands: 1, steps: 10, inner: 'muon' });
  const outer = { ...fedavg, averaging: 'onwards', shareMomentumEvery: 1 };
  const before = { ...freshFragment(new Float32Array(2), outer), velocity: new Float32Array([-1, 0]) };
  const deltaOf = (index: number): readonly number[] => {
    const fragment = { index, elements: 2, tensors: [{ name: 'w', elements: 2, role: 'other' as const }] };
    const updates = [contributionOf(new Float32Array([1, 1]), 1)];
    return [...mergeFragment(fragment, before, updates, mergeRuleOf(outer, index)).delta];
  };
  expect(deltaOf(0)).toEqual([0, 1]);
  expect(deltaOf(1)).toEqual([1, 1]);
});
