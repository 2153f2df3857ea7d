import type { DataOffer } from '../../protocol/delivery.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { runKindOf } from '../../protocol/run-file/run-kind.ts';
import { HelioError } from '../../util/errors.ts';

/**
 * Keeps islands without the capability for the run's rule from splitting its files in another way: they would train on
 * the host's validation rows. Their own files, which no other island reads, they may split in any way.
 */

interface Run {
  readonly job: Job;
  /** The run's preprocessing, as JSON. */
  readonly preparation: string;
}

const NEEDED: Readonly<Record<string, string>> = { grouped: 'grouped-split', 'by-input': 'input-split' };

function lacksRule({ job, preparation }: Run, capabilities: readonly string[]): boolean {
  if (runKindOf(job).name === 'rl' || !preparation.includes('"split"')) return false;
  // The preparation of text is large, because it has the tokenizer.
  if ('paths' in job.data && capabilities.includes('grouped-split')) return false;
  const { split } = JSON.parse(preparation) as { readonly split?: string };
  return split !== undefined && !capabilities.includes(NEEDED[split] ?? 'content-split');
}

/** @throws HelioError HELIO-4006 if an older island would read the run's files from a shared disk */
export function requireSplitRule(run: Run, capabilities: readonly string[]): void {
  if (capabilities.includes('files') && lacksRule(run, capabilities))
    throw new HelioError(
      'HELIO-4006',
      "This island's version of Heliotrope would split the run's files differently than the host, and train on validation data.",
      "Join with the run's link instead of its folder, so that the host sends the data. Or install the version that the host has.",
    );
}

/** An older island is sent its shard, instead of downloading the run's files and splitting them itself. */
export function offerForSplitRule(offer: DataOffer, run: Run, capabilities: readonly string[]): DataOffer {
  if (offer.kind !== 'delivered' || offer.files === undefined || !lacksRule(run, capabilities)) return offer;
  const { files: _, ...delivered } = offer;
  return delivered;
}
