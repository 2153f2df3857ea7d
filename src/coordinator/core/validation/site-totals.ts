import { addTotals, isConsistent, sum, type Totals, type TotalsShape } from '../../../ml/metrics/totals.ts';
import type { EvaluationPart } from './evaluation-state.ts';

/** The sum of the metrics that federation sites reported in a final validation. Self-reported, unverified. */
export interface SiteTotals {
  /** The run's merge count, which identifies the model. */
  readonly merges: number;
  readonly totals: Totals;
  readonly examples: number;
  readonly sites: { readonly reported: number; readonly validated: number };
}

/** Leaves out a report that does not fit the model or the site's example count. */
export function siteTotalsOf(parts: readonly EvaluationPart[], shape: TotalsShape, merges: number): SiteTotals {
  const validated = parts.flatMap(({ answers }) => answers).filter(({ tokens }) => tokens > 0);
  const reported = validated.filter(({ metrics, tokens }) => metrics && isConsistent(metrics, shape, tokens));
  return {
    merges,
    totals: addTotals(
      reported.map(({ metrics }) => metrics!),
      shape,
    ),
    examples: sum(reported.map(({ tokens }) => tokens)),
    sites: { reported: reported.length, validated: validated.length },
  };
}
