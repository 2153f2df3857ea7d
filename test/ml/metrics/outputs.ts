import type { OutputLabel } from '../../../src/ml/metrics/metrics.ts';
import type { Outputs } from '../../../src/ml/metrics/totals.ts';

/** Builds model outputs for tests. */

export const outputsOf = (
  task: Outputs['task'],
  width: number,
  predicted: readonly number[],
  actual: readonly number[],
): Outputs => ({ task, width, predicted: Float64Array.from(predicted), actual: Float64Array.from(actual) });

export const WELL_OR_ILL: readonly OutputLabel[] = [{ name: 'well' }, { name: 'ill' }];

/** Groups of equal patients: their number, their class, and the probability that the model gives to `ill`. */
export function patients(...groups: readonly (readonly [number, 'well' | 'ill', number])[]): Outputs {
  const rows = groups.flatMap(([length, label, risk]) => Array.from({ length }, () => ({ label, risk })));
  return outputsOf(
    'classification',
    2,
    rows.flatMap(({ risk }) => [1 - risk, risk]),
    rows.map(({ label }) => Number(label === 'ill')),
  );
}
