import type { Evaluation, EvaluationPart } from './evaluation-state.ts';
import { type MeasuredSite, withMeasured } from './site-quality.ts';
import type { Step } from './step.ts';

/**
 * Stores each federation site's validation result. Nothing is stored under differential privacy: a site's loss leaks
 * information that ε does not cover.
 *
 * @returns the results for the evaluation record; empty if the data is shared or differentially private
 */
export function noteSites(
  step: Step,
  parts: readonly EvaluationPart[],
  label: Evaluation['label'],
): readonly MeasuredSite[] {
  const { evaluation, outer } = step.settings;
  if (evaluation.own !== true || outer.differentialPrivacy !== undefined) return [];
  const sites = parts
    .flatMap(({ answers }) => answers)
    .filter(({ tokens }) => tokens > 0)
    .map(({ island, lossSum, tokens, correct }) => ({
      island,
      loss: lossSum / tokens,
      examples: tokens,
      accuracy: correct === null ? null : correct / tokens,
    }));
  for (const site of sites)
    step.island(site.island, { measured: withMeasured(step.islandOf(site.island).measured, site, label) });
  return sites;
}
