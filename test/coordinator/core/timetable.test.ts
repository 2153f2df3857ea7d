import { readFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { STRATEGIES } from '../../../src/exchange/outer/strategies.ts';
import type { IslandEffect } from '../../../src/island/core/state.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { Numbers } from '../numbers.ts';
import { SHAPE, settingsFor, World } from '../world.ts';

/**
 * Checks the table in docs/reference/protocol.md of when each fragment is read and written against simulated islands.
 */

interface Row {
  readonly overlapSteps: number;
  readonly localShare: number;
  /** The `[read, written]` steps of each fragment, in order. */
  readonly fragments: readonly (readonly (readonly [number, number])[])[];
}

const protocol = readFileSync(path.resolve(import.meta.dirname, '../../../docs/reference/protocol.md'), 'utf8');
const rows = protocol
  .slice(protocol.indexOf('### When a fragment is read and written'))
  .split('\n')
  .filter((line) => /^\| \d+ \| \d+ → /.test(line))
  .flatMap((line): Row[] => {
    const [, tau, first, second] = line.split('|').map((cell) => cell.trim());
    const pairs = (cell: string) =>
      cell.split(', ').map((pair) => pair.split(' → ').map(Number) as unknown as readonly [number, number]);
    const fragments = [pairs(first!), pairs(second!)];
    return [0, 0.5, 1].map((localShare) => ({ overlapSteps: Number(tau), localShare, fragments }));
  });

function seen({ overlapSteps, localShare }: Row, seed: number) {
  const outer = { ...STRATEGIES.streaming(SHAPE), innerSteps: 6, fragments: 2, overlapSteps, localShare };
  const settings = settingsFor({ ...outer, graceS: 60 }, { steps: 60 });
  const random = seededRandom(seed, 3);
  // A merge takes up to ten steps of the fastest island, so results arrive both early and late.
  const stepMs = (name: string): number => [40, 300, 1_500][Number(name.at(-1)) - 1]! + random.integer(20);
  const world = new World({ settings, islands: 3, random, stepMs, numbers: new Numbers(settings, random) });
  const found = world.islands.map(() => [[], []] as [number, number][][]);
  let kept = Number.NaN;
  const reads = world.islands.map(() => [0, 0]);
  world.watch = ({ name, steps }, effect: IslandEffect) => {
    const island = Number(name.at(-1)) - 1;
    if (effect.kind === 'read') reads[island]![effect.fragment] = steps;
    // On arrival a result is only evaluated; the counters restart when it is written.
    if (effect.kind === 'take' && effect.keep.kind === 'share') {
      expect(effect.place, 'schedule and data go on with the steps').toBe(steps);
      kept = effect.keep.share;
    }
    // The written version is the base of the next update.
    if (effect.kind !== 'rebase') return;
    expect(kept).toBe(localShare);
    found[island]![effect.fragment]!.push([reads[island]![effect.fragment]!, steps]);
  };
  world.run();
  expect(world.end?.status).toBe('finished');
  return found;
}

describe('a fragment of streaming is read and written as docs/reference/protocol.md says', () => {
  it('for τ 0, 1 and more, and α 0, ½ and 1', () => {
    expect(rows.map(({ overlapSteps, localShare }) => [overlapSteps, localShare])).toEqual(
      [0, 1, 4].flatMap((tau) => [0, 0.5, 1].map((alpha) => [tau, alpha])),
    );
  });

  it.each(rows)('τ $overlapSteps, α $localShare', (row) => {
    for (const seed of [1, 2, 3])
      for (const island of seen(row, seed)) expect(island.map((pairs) => pairs.slice(0, 3))).toEqual(row.fragments);
  });
});
