import { expect, it } from 'vitest';
import { Reduction } from '../../../../src/coordinator/features/butterfly/reduction.ts';
import { type ChunkSumReport, SumChecks } from '../../../../src/coordinator/features/butterfly/sum-checks.ts';
import type { Offer } from '../../../../src/exchange/protocol/butterfly.ts';

const ISLANDS = ['a', 'b', 'c', 'd'];
const content = { kind: 'reduced' as const, fragment: 0, version: 0, chunk: 0, missing: [] };

/** A reduction of one chunk, which island a has summed. */
function merged(): Reduction {
  const counts = { fragment: 0, version: 0, round: 1, steps: 1, tokens: 1, signature: '' };
  const offer: Offer = { kind: 'offer', ...counts, codec: 'int4', chunks: [{ hash: '', squares: 1 }] };
  const holder = { host: null, port: 7_421, key: '' };
  return new Reduction(
    0,
    100,
    ISLANDS.map((island) => ({ island, offer, holder, scale: 0.25 })),
  );
}
const sumOf = (island: string, hash: string, missing: readonly number[] = []): ChunkSumReport => ({
  island,
  hash,
  missing,
});

it.each([
  ['the original sum', 'false', ['true', 'true', 'true'], [0]],
  ['the recomputed sum', 'true', ['false', 'true', 'true'], [1]],
  ['neither, if two islands collude', 'true', ['false', 'false', 'true'], []],
  ['neither, if all differ', 'true', ['false', 'other', 'another'], []],
])('the sum that a majority contradicts is false: %s', (_, first, answers, liars) => {
  const checks = new SumChecks(() => 0);
  const asked = ['a'];
  let ask = checks.begin(merged(), new Map([[0, sumOf('a', first)]]), ISLANDS);
  let found: readonly string[] = [];
  for (const hash of answers) {
    const { island } = ask!;
    expect(checks.awaits(island, content)).toBe(true);
    asked.push(island);
    ({ ask, liars: found } = checks.take(0, sumOf(island, hash)));
  }
  expect(found).toEqual(liars.map((place) => asked[place]));
  expect(ask).toBeUndefined();
});

it('asks no third island when two agree, and only for the parts that the first had', () => {
  const checks = new SumChecks(() => 0);
  const { island, question } = checks.begin(merged(), new Map([[0, sumOf('a', 'x', [2])]]), ISLANDS)!;
  expect(question.parts).toHaveLength(3);
  expect(checks.take(0, sumOf(island, 'x'))).toEqual({ liars: [] });
});

it('checks nothing with fewer than three islands', () => {
  const sums = new Map([[0, sumOf('a', 'x')]]);
  expect(new SumChecks(() => 0).begin(merged(), sums, ['a', 'b'])).toBeUndefined();
});
