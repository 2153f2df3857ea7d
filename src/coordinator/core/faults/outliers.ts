import { median } from '../../../exchange/outer/merge.ts';
import type { ArrivedUpdate, RunSettings } from '../state.ts';
import { MIN_ISLANDS } from '../validation/evaluation-answers.ts';

/** With one optimizer and one data order, sound updates of equal steps stay below 1.15 times the median norm. */
const MAX_SOUND_FACTOR = 1.5;

type Update = Pick<ArrivedUpdate, 'length' | 'steps'>;

/**
 * The factor of each update's weight: 1, or the square of the allowed norm over its own. An update just above the bound
 * hardly changes, and one far above it all but leaves the mean. More steps widen the bound in proportion.
 */
export function outlierFactors({ discountsOutliers }: RunSettings, updates: readonly Update[]): readonly number[] {
  const measured = updates.filter(({ length = 0, steps }) => length > 0 && steps > 0);
  if (!discountsOutliers || measured.length < MIN_ISLANDS) return updates.map(() => 1);
  const usualNorm = median(measured.map(({ length }) => length!));
  const usualPerStep = median(measured.map(({ length, steps }) => length! / steps));
  return updates.map(({ length = 0, steps }) => {
    const allowed = MAX_SOUND_FACTOR * Math.max(usualNorm, usualPerStep * steps);
    return length <= allowed ? 1 : (allowed / length) ** 2;
  });
}
