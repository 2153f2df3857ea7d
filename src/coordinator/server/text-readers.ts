import type { DataOffer } from '../../protocol/delivery.ts';
import { isMixture } from '../../protocol/run-file/mixture.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { runKindOf } from '../../protocol/run-file/run-kind.ts';
import { HelioError } from '../../util/errors.ts';
import type { DataSource } from './data-source.ts';

/** Keeps older islands from reading text with an earlier reader than the run's (capabilities `text`, `text-4`…). */

interface Run {
  readonly job: Job;
  /** The run's preprocessing (tokenizer and text reader), as JSON. */
  readonly preparation: string;
  readonly data?: DataSource | undefined;
}

/** The reader version that islands need. In reinforcement learning, only the host reads the prompts. */
function readerOf({ job, preparation }: Run): number | undefined {
  if (!('paths' in job.data) || runKindOf(job).name === 'rl' || !preparation.includes('"reader"')) return undefined;
  return (JSON.parse(preparation) as { readonly reader?: number }).reader;
}

const lacksVersion = (run: Run, capabilities: readonly string[]): boolean => {
  const version = readerOf(run) ?? 1;
  return version >= 4 && !capabilities.includes(`text-${version}`);
};

const lacksReader = (run: Run, capabilities: readonly string[]): boolean =>
  (!capabilities.includes('text') && readerOf(run) !== undefined) || lacksVersion(run, capabilities);

/** @throws HelioError HELIO-4006 if an older island would read files itself: the run's on a shared disk, or its own */
export function requireTextReader(run: Run, capabilities: readonly string[]): void {
  if (run.data?.stream !== undefined && !capabilities.includes('stream'))
    throw new HelioError(
      'HELIO-4006',
      "The run streams its text, which this island's version of Heliotrope does not support.",
      `Install the version that the host has.${isMixture(run.job) ? '' : ' Or the host starts a run on a fixed sample: maxGB in the data set name.'}`,
    );
  if (
    capabilities.includes('files')
      ? lacksReader(run, capabilities)
      : run.job.data.private && lacksVersion(run, capabilities)
  )
    throw new HelioError(
      'HELIO-4006',
      "This island's version of Heliotrope would read the run's text differently than the host.",
      'Install the version that the host has.',
    );
}

/** An older island is sent its tokens, instead of downloading and reading the run's text itself. */
export function offerForTextReader(offer: DataOffer, run: Run, capabilities: readonly string[]): DataOffer {
  if (offer.kind !== 'delivered' || offer.files === undefined || !lacksReader(run, capabilities)) return offer;
  const { files: _, ...delivered } = offer;
  return delivered;
}
