import { expect, it } from 'vitest';
import { Reduction, type ReductionPart, Stragglers } from '../../../../src/coordinator/features/butterfly/reduction.ts';
import { chunkBounds } from '../../../../src/exchange/outer/chunks.ts';

const ELEMENTS = 4 * 256;

const partsOf = (count: number): readonly ReductionPart[] =>
  Array.from({ length: count }, (_, i) => ({
    island: `island-${i}`,
    holder: { host: null, port: 5_000 + i, key: 'k' },
    scale: 1 / count,
    offer: {
      kind: 'offer',
      ...{ fragment: 0, version: 3, round: 1, steps: 1, tokens: 1, codec: 'f32', signature: '' },
      chunks: Array.from({ length: count }, () => ({ hash: `${i}`, squares: 4 })),
    },
  }));

const there = (): boolean => true;
const asked = ({ questions }: ReturnType<Reduction['ask']>): readonly string[] =>
  questions.map(({ island, question }) => `${question.chunk} ${island}`);

it('each island sums one chunk, and the chunks cover the fragment', () => {
  const reduction = new Reduction(3, ELEMENTS, partsOf(4));
  const { outcome, questions } = reduction.ask(0, there);
  expect(outcome).toBe('open');
  expect(questions.map(({ island }) => island)).toEqual(['island-0', 'island-1', 'island-2', 'island-3']);
  expect(questions.reduce((sum, { question }) => sum + question.elements, 0)).toBe(ELEMENTS);
  expect(asked(reduction.ask(10, there))).toEqual([]);
  for (let chunk = 0; chunk < 4; chunk++) reduction.done(chunk, `island-${chunk}`, [], 20);
  expect(reduction.ask(30, there).outcome).toBe('whole');
  expect(reduction.unreachable).toEqual([]);
});

it('chunks align with codec blocks for any fragment size', () => {
  for (const elements of [1, 255, 256, 257, 5_178, 100_001])
    for (const count of [1, 2, 3, 7]) {
      const chunks = Array.from({ length: count }, (_, chunk) => chunkBounds(elements, count, chunk));
      expect([chunks[0]!.begin, chunks.at(-1)!.end]).toEqual([0, elements]);
      for (const [i, { begin }] of chunks.entries()) {
        expect(begin === elements || begin % 256 === 0).toBe(true);
        if (i > 0) expect(begin).toBe(chunks[i - 1]!.end);
      }
    }
});

it('the chunk of an island that leaves is reassigned at once', () => {
  const reduction = new Reduction(3, ELEMENTS, partsOf(4));
  reduction.ask(0, there);
  expect(asked(reduction.ask(1, (island) => island !== 'island-2'))).toEqual(['2 island-3']);
});

it('the last chunk gets a backup task, and the first response is used', () => {
  const reduction = new Reduction(3, ELEMENTS, partsOf(4));
  reduction.ask(0, there);
  for (const chunk of [0, 1]) reduction.done(chunk, `island-${chunk}`, [], 2_000);
  // Half of the chunks are still open, so no backup starts.
  expect(asked(reduction.ask(3_900, there))).toEqual([]);
  reduction.done(3, 'island-3', [], 3_900);
  expect(asked(reduction.ask(5_800, there))).toEqual([]);
  expect(asked(reduction.ask(5_900, there))).toEqual(['2 island-3']);
  expect(asked(reduction.ask(6_000, there))).toEqual([]);
  expect(reduction.awaits(2, 'island-2') && reduction.awaits(2, 'island-3')).toBe(true);
  reduction.done(2, 'island-3', [], 7_000);
  expect(reduction.ask(7_000, there).outcome).toBe('whole');
  expect([reduction.overtaken, reduction.unreachable]).toEqual([['island-2'], []]);
});

it('an island that takes four times the median is excluded from later exchanges', () => {
  const reduction = new Reduction(3, ELEMENTS, partsOf(4));
  reduction.ask(0, there);
  for (const chunk of [0, 1, 3]) reduction.done(chunk, `island-${chunk}`, [], 1_000);
  expect(asked(reduction.ask(1_600, there))).toEqual(['2 island-3']);
  expect(asked(reduction.ask(4_100, there))).toEqual([]);
  reduction.done(2, 'island-3', [], 4_200);
  expect(reduction.unreachable).toEqual(['island-2']);
});

it('an island that is overtaken in three consecutive merges is excluded', () => {
  const stragglers = new Stragglers();
  const after = (...overtaken: readonly string[]): readonly string[] =>
    stragglers.after({ parts: partsOf(3), overtaken, unreachable: [] });
  expect([after('island-1'), after('island-1', 'island-2'), after('island-1')]).toEqual([[], [], ['island-1']]);
  // The count starts again.
  expect([after('island-1'), after(), after('island-1'), after('island-1')]).toEqual([[], [], [], []]);
});

it('the reduction fails if no island can sum a chunk', () => {
  const reduction = new Reduction(3, ELEMENTS, partsOf(2));
  reduction.ask(0, there);
  expect(reduction.ask(1, () => false).outcome).toBe('failed');
});

it('the reduction times out if all islands are silent', () => {
  const reduction = new Reduction(3, ELEMENTS, partsOf(3));
  let [atMs, outcome] = [0, 'open'];
  for (; outcome === 'open' && atMs < 1e6; atMs += 1_000) ({ outcome } = reduction.ask(atMs, there));
  expect(outcome).toBe('failed');
  expect(atMs).toBeLessThan(70_000);
});

it('as few islands as possible are excluded for failed connections', () => {
  const reduction = new Reduction(3, ELEMENTS, partsOf(4));
  reduction.ask(0, there);
  // island-1 cannot connect to any peer, nor any peer to it.
  for (const chunk of [0, 2, 3]) reduction.done(chunk, `island-${chunk}`, [1], 10);
  reduction.done(1, 'island-1', [0, 2, 3], 10);
  expect(reduction.unreachable).toEqual(['island-1']);
  expect(reduction.lost).toEqual(['island-1']);
});

it('the norm of a chunk sum is bounded by the norms of its parts', () => {
  const { mostLength } = new Reduction(3, ELEMENTS, partsOf(4)).expected(0);
  // Four parts of norm 2, each scaled by a quarter.
  expect(mostLength).toBeGreaterThan(2);
  expect(mostLength).toBeLessThan(2.1);
});
