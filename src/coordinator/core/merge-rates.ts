import { innerStepsAt, isPlainRounds } from '../../outer/settings.ts';
import { adjustedRates, type OuterRates, outerRatesOf } from '../../outer/strategies.ts';
import type { MergedUpdate, RunSettings } from './state.ts';

/** The outer settings that follow the islands in a merge. */

/**
 * The outer learning rate and momentum of a merge, if they differ from the run's: with other islands than planned
 * (`outer.adaptiveRates`), or with fewer rounds (`outer.schedule: measured`).
 */
export function ratesOf(
  { outer, steps, expectedIslands }: RunSettings,
  contributions: readonly MergedUpdate[],
  measuredRounds: number | undefined,
): OuterRates | undefined {
  if (!isPlainRounds(outer)) return undefined;
  const rounds = steps / outer.innerSteps;
  const present = Math.max(1, contributions.filter(({ weight }) => weight > 0).length);
  const merged = outer.adaptiveRates === true ? present : expectedIslands;
  // Only values from the table depend on the number of rounds.
  const followsTable =
    outer.adaptiveRates !== false && outer.momentum === outerRatesOf(expectedIslands, rounds).momentum;
  const actualRounds = followsTable ? Math.min(rounds, measuredRounds ?? rounds) : rounds;
  return adjustedRates(outer, { planned: expectedIslands, merged }, rounds, actualRounds);
}

/** Whether a merge of one island's update only copies its weights. */
export const copiesLoneUpdate = ({ outer }: RunSettings): boolean => outer.momentum === 0 && outer.rate === 1;

/** The inner steps per island of a round that begins at `runStep`, before measured times lengthen it. */
export const roundStepsOf = ({ outer }: RunSettings, runStep: number, _islands: number): number =>
  innerStepsAt(outer, runStep);
