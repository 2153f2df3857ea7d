import { expect, it } from 'vitest';
import { HelioError } from '../../../src/util/errors.ts';
import { VirtualMarket } from './virtual-market.ts';

it.each([
  ['no single refusal', 'HELIO-7002', 1, []],
  ['a repeated refusal', 'HELIO-7002', 2, ['HELIO-7002', undefined]],
  ['an outage at once', 'HELIO-4002', 1, ['HELIO-4002', undefined]],
] as const)('a provider reports %s to its owner', async (_, code, times, expected) => {
  const market = new VirtualMarket();
  let offers = 0;
  market.refuse = ({ kind }) => {
    if (kind === 'offer' && ++offers <= times) throw new HelioError(code, 'It failed.', '');
  };
  const reported: (string | undefined)[] = [];
  market.provide('A', () => undefined, {}, { onProblem: (problem) => void reported.push(problem?.code) });
  await market.pass(30);
  expect(offers).toBeGreaterThan(times);
  expect(reported.some(Boolean) ? reported : []).toEqual(expected);
});
