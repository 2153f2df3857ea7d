/** Chooses how a new run encodes the numeric columns of its table (`data.numericEncoding`). */
import { MIN_TUNED_ROWS } from '../../coordinator/config/defaults/table-size-defaults.ts';
import { applyScaling, type ExampleSet, type Scaling } from '../../data/examples.ts';
import type { TableLayout } from '../../data/tables/layout.ts';
import { fitPiecewise, fixedPiecewise, type PiecewiseEncoding } from '../../data/tables/piecewise.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';

/** The setting that forbids sending values of single rows to the islands, if there is one. */
function privacySettingOf({ data, inner, outer }: Job): string | undefined {
  if (data.private) return 'data.private';
  if (inner.differentialPrivacy !== undefined) return 'inner.differentialPrivacy';
  if (outer.differentialPrivacy !== undefined) return 'outer.differentialPrivacy';
  return outer.secureAggregation === undefined ? undefined : 'outer.secureAggregation';
}

/**
 * Writes the default of a private run into its job. It has no bins, because its sites read their own files.
 *
 * @throws HelioError HELIO-1001 for quantile bins in a private run
 */
export function withPrivateEncoding(job: Job): Job {
  const setting = privacySettingOf(job);
  if (!('table' in job.data) || setting === undefined) return job;
  const { numericEncoding = 'standard' } = job.data;
  if (numericEncoding === 'quantile-bins')
    throw new HelioError(
      'HELIO-1001',
      `data.numericEncoding quantile-bins sends values of single rows to every island, which ${setting} rules out.`,
      'Use fixed-bins, which needs only the means and standard deviations.',
    );
  return { ...job, data: { ...job.data, numericEncoding } };
}

/** The encoding of a new run's table; undefined if inputs are only standardized. May standardize `set` in place. */
export function piecewiseFor(
  job: Job,
  layout: TableLayout,
  set: ExampleSet,
  training: Uint32Array,
  scaling: Scaling,
): PiecewiseEncoding | undefined {
  const { data } = withPrivateEncoding(job);
  const asked = 'table' in data ? data.numericEncoding : undefined;
  if (asked === 'fixed-bins') return fixedPiecewise(layout);
  if (asked === 'standard' || (asked === undefined && training.length < MIN_TUNED_ROWS)) return undefined;
  applyScaling(set, scaling);
  return fitPiecewise(set, training);
}

/** Says why a new private run has no bins, unless its run file chose that. */
export function encodingNotices(job: Job, { features }: TableLayout): readonly string[] {
  const setting = privacySettingOf(job);
  const isChosen = 'table' in job.data && job.data.numericEncoding !== undefined;
  if (setting === undefined || isChosen || !features.some(({ kind }) => kind === 'number')) return [];
  return [
    `With ${setting}, numeric columns are only standardized, because quantile bins would reveal values of single rows. data.numericEncoding: fixed-bins reveals none.`,
  ];
}
