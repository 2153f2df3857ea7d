import {
  effectiveIslands,
  elasticInnerSteps,
  fineTuneRates,
  isLone,
  PLAIN_AVERAGE,
  pretrainingRates,
} from '../../../exchange/outer/elastic.ts';
import { innerStepsAt, isPlainRounds } from '../../../exchange/outer/settings.ts';
import { adjustedRates, type OuterRates, outerRatesOf, rescaledRates } from '../../../exchange/outer/strategies.ts';
import type { MergedUpdate, RunSettings } from '../state.ts';

/**
 * The outer settings that follow the islands in a merge. Merges of releases up to 0.7.0 do not record their rates, so a
 * rule that changes must move to `migrations/merge-rates.ts`.
 */

/**
 * The outer learning rate and momentum of a merge, if they differ from the run's: with other islands than planned
 * (`outer.elastic`, `outer.adaptiveRates`), or with fewer rounds (`outer.schedule: measured`).
 */
export function ratesOf(
  settings: RunSettings,
  contributions: readonly Pick<MergedUpdate, 'weight'>[],
  measuredRounds = Number.POSITIVE_INFINITY,
): OuterRates | undefined {
  const { outer, steps, expectedIslands, work, elasticFineTune } = settings;
  if (!isPlainRounds(outer)) return undefined;
  const weights = contributions.map(({ weight }) => weight).filter((weight) => weight > 0);
  const present = Math.max(1, weights.length);
  const islands = outer.elastic === true ? effectiveIslands(weights) : present;
  if (elasticFineTune !== undefined) {
    // The settings of a run for one island are already those of a lone island, and the user may have changed them.
    if (isLone(islands)) return expectedIslands > 1 ? PLAIN_AVERAGE : undefined;
    const isPlain = outer.rate === 1 && outer.momentum === 0;
    return isPlain ? fineTuneRates(islands, outer.maxInnerRateFactor ?? 1) : undefined;
  }
  if (outer.gainExponent !== undefined) return newModelRates(settings, outer.gainExponent, islands);
  const plannedRounds = steps / outer.innerSteps;
  const stepsEach = outer.elastic === true && work?.totalSteps !== undefined ? work.totalSteps / present : steps;
  const rounds = Math.min(measuredRounds, stepsEach / roundStepsOf(settings, 0, present));
  const merged = outer.adaptiveRates === true ? Math.round(islands) : expectedIslands;
  // Only values from the table depend on the number of rounds.
  const followsTable =
    outer.adaptiveRates !== false && outer.momentum === outerRatesOf(expectedIslands, plannedRounds).momentum;
  return adjustedRates(
    outer,
    { planned: expectedIslands, merged },
    plannedRounds,
    followsTable ? rounds : plannedRounds,
  );
}

function newModelRates({ outer, expectedIslands }: RunSettings, gainExponent: number, islands: number): OuterRates {
  const merged = outer.adaptiveRates === true ? islands : expectedIslands;
  const planned = pretrainingRates(expectedIslands, gainExponent);
  const { rate, momentum } = rescaledRates(outer, planned, pretrainingRates(merged, gainExponent)) ?? outer;
  // The run's η also makes up for what 2-bit updates lose.
  return { rate, momentum, ...(!isLone(islands) && { plainRate: outer.rate / planned.rate }) };
}

/** Whether a merge of one island's update only copies its weights, apart from the codec's error. */
export function copiesLoneUpdate(settings: RunSettings): boolean {
  const elastic = settings.elasticFineTune && ratesOf(settings, [{ weight: 1 }]);
  const { rate, momentum } = elastic ?? settings.outer;
  return rate === 1 && momentum === 0;
}

/** The inner steps per island of a round that begins at `runStep`, before measured times lengthen it. */
export const roundStepsOf = ({ outer, work }: RunSettings, runStep: number, islands: number): number =>
  elasticInnerSteps({ elastic: outer.elastic, innerSteps: innerStepsAt(outer, runStep) }, work?.totalSteps, islands);

/** The merges in which `islands` train as much as the planned islands do in `merges` rounds of `outer.innerSteps`. */
export function equivalentMerges(settings: RunSettings, merges: number, runStep: number, islands: number): number {
  const { outer, work, expectedIslands } = settings;
  if (outer.elastic !== true || work?.totalSteps === undefined || islands === 0) return merges;
  const steps = merges * innerStepsAt(outer, runStep) * expectedIslands;
  return Math.max(1, Math.round(steps / (islands * roundStepsOf(settings, runStep, islands))));
}
