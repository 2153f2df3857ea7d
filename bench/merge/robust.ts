import { AVERAGINGS } from '../../src/outer/average.ts';
import { federate } from '../../test/outer/attackers.ts';
import { type Figure, publish } from '../common/figures.ts';
import type { BenchOptions } from '../common/sections.ts';

const ATTACKS = ['sign-flip', 'scaling', 'noise', 'label-flip'] as const;
const [ISLANDS, ATTACKERS] = [12, 3];
const ROBUST_RULES = ['median', 'trimmed-mean', 'krum', 'multi-krum', 'geometric-median'];
const UNBOUNDED = 1e9;

/**
 * Every averaging rule against every attack by a quarter of the islands: held-out loss relative to a run without
 * attackers.
 */
export async function robust({ json }: BenchOptions): Promise<boolean> {
  const startedAt = new Date();
  const undisturbed = federate({ normBound: UNBOUNDED }, 'none', 0, ISLANDS);
  const figures = ATTACKS.flatMap((attack) => [
    ...AVERAGINGS.names.map((averaging): Figure => {
      const value = federate({ averaging, normBound: UNBOUNDED }, attack, ATTACKERS, ISLANDS) / undisturbed;
      const fails = !ROBUST_RULES.includes(averaging);
      const target = fails ? null : '≤ 1.15 ×';
      return {
        id: `robust.${attack}.${averaging}`,
        value,
        unit: '×',
        target,
        met: fails ? null : value <= 1.15,
        note: '',
      };
    }),
    {
      id: `robust.${attack}.mean-within-twice-the-median-length`,
      value: federate({ normBound: 2 }, attack, ATTACKERS, ISLANDS) / undisturbed,
      unit: '×',
      target: null,
      met: null,
      note: `${ATTACKERS} of ${ISLANDS} islands attack in all 30 rounds; loss relative to no attack`,
    },
  ]);
  publish('robust', startedAt, figures, json);
  return true;
}
