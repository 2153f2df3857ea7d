import type { Job } from '../../protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import type { Hello } from './peer.ts';

/**
 * Keeps islands without the capability `piecewise` from reading a table that has a piecewise-linear encoding. They can
 * train on the rows that the host sends, which are encoded already.
 */

interface Run {
  readonly job: Job;
  /** The run's preprocessing, as JSON. */
  readonly preparation: string;
}

interface Stored {
  readonly piecewise?: unknown;
  readonly layout: { readonly features: readonly unknown[] };
}

const REMEDY = 'Install the version that the host has. Or the host starts a run with data.numericEncoding: standard.';

const hasBins = ({ job, preparation }: Run): boolean =>
  'table' in job.data && (JSON.parse(preparation) as Stored).piecewise !== undefined;

/** @throws HelioError HELIO-4006 if the island lacks the run's encoding, and the run expects it to read a table */
export function requireEncoding(
  run: Run,
  { capabilities, host, software }: Pick<Hello, 'capabilities' | 'host' | 'software'>,
): void {
  // Browsers and Python islands never read tables.
  if (capabilities.includes('piecewise') || host === 'tab' || software.startsWith('heliotrope-python')) return;
  const { data, outer } = run.job;
  if ((data.private || outer.secureAggregation !== undefined || capabilities.includes('files')) && hasBins(run))
    throw new HelioError(
      'HELIO-4006',
      "The run encodes numeric columns in bins, which this island's version of Heliotrope cannot do.",
      REMEDY,
    );
}

/** Versions 0.2.0 and 0.3.0 print this name when they find no such column. */
const ABSENT_COLUMN =
  '"bins" (with --data, this run needs Heliotrope 0.4.0, or data.numericEncoding: standard on the host)';

/**
 * The preparation for an island without the capability, or undefined if that is the run's own.
 *
 * `hello` does not say whether an island has files of its own (`join --data`), and an older one would read them without
 * the bins. This layout starts with a column that no table has, so that the island refuses its files before it trains.
 * Masks depend on the preparation, so with secure aggregation {@link requireEncoding} refuses the island instead.
 */
export function preparationWithoutReader(run: Run): string | undefined {
  if (run.job.outer.secureAggregation !== undefined || !hasBins(run)) return undefined;
  const stored = JSON.parse(run.preparation) as Stored;
  const features = [{ name: ABSENT_COLUMN, kind: 'number' }, ...stored.layout.features];
  return JSON.stringify({ ...stored, layout: { ...stored.layout, features } });
}
