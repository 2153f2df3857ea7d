import { expect, it } from 'vitest';
import type { Job } from '../../src/exchange/protocol/run-file/run-file.ts';
import { packOptimizerState, unpackOptimizerState } from '../../src/island/features/hand-over/optimizer-state.ts';

const INNER = { clipNorm: 1, muonMomentum: 0.8, sgdMomentum: 0.9 } as Job['inner'];
const MOMENTS = new Map([
  ['w:momentum', Float32Array.of(3, -4)],
  ['b:mean', Float32Array.of(0.6)],
  ['b:square', Float32Array.of(0.5)],
]);
const STATE = { step: 40, age: 38, lossScale: 1, goodSteps: 38, moments: MOMENTS };
const open = (state: Partial<typeof STATE>) =>
  unpackOptimizerState(packOptimizerState({ ...STATE, ...state }), MOMENTS, INNER);
const withMoment = (name: string, ...values: number[]) => ({
  moments: new Map(MOMENTS).set(name, Float32Array.from(values)),
});

it('optimizer state round-trips, regardless of parameter order', () => {
  const other = new Map([...MOMENTS].reverse());
  expect(packOptimizerState({ ...STATE, moments: other })).toEqual(packOptimizerState(STATE));
  const { moments, ...head } = open({});
  expect(head).toEqual({ step: 40, age: 38, lossScale: 1, goodSteps: 38 });
  expect(new Map([...moments].sort())).toEqual(new Map([...MOMENTS].sort()));
});

/** With such state, an island could predict its update without training. */
it.each([
  ['a momentum norm that clipped gradients cannot reach', withMoment('w:momentum', 1e6, 0)],
  ['a second moment larger than any gradient allows', withMoment('b:square', 1e6)],
  ['a negative second moment', withMoment('b:square', -1)],
  ['no numbers', withMoment('b:mean', Number.NaN)],
  ['a negative step count', { age: -1 }],
])('rejects optimizer state that cannot result from training: %s', (_, change) => {
  expect(() => open(change)).toThrowError(expect.objectContaining({ code: 'HELIO-4004' }));
});

it('rejects the optimizer state of another model', () => {
  expect(() => unpackOptimizerState(new Uint8Array(5), MOMENTS, INNER)).toThrow(/5 bytes instead of 48/);
});
