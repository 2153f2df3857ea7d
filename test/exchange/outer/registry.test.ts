import { expect, it } from 'vitest';
import { named } from '../../../src/exchange/outer/registry.ts';

type Rule = (into: Float32Array) => unknown;

function apply(rule: Rule) {
  const into = new Float32Array(2);
  named('outer.averaging', { rule }).call(
    'rule',
    (found) => found(into),
    () => [into],
  );
  return [...into];
}

it.each<[string, Rule]>([
  ['a typed array', (into) => into.map(() => 1)],
  ['an array', () => [1, 1]],
])('refuses a rule that returns %s instead of writing its output', (_, rule) => {
  expect(() => apply(rule)).toThrow(/outer.averaging rule returned an array, but must write in place/);
});

it('accepts a rule that returns its own output buffer', () => {
  expect(apply((into) => into.fill(1))).toEqual([1, 1]);
});
