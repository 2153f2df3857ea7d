import type { CircumstanceId } from '../../combinations/features.ts';
import { whyOff } from '../../combinations/lookup.ts';
import { streamedDatasetOf } from '../../data-loading/hub-dataset-files.ts';
import { minParameterCounts } from '../../island/core/memory-need.ts';
import { MAX_VERIFIED_BASE_PARAMETERS } from '../../market/core/verification-rate.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';

/**
 * An island must keep and upload 5 to 8 bytes of optimizer state per parameter. At this limit that takes up to eight
 * minutes at 20 Mbit/s, about as long as a round, and delays the next update.
 */
const MAX_PARAMETERS = 150e6;

/**
 * Why this run's rounds cannot be recomputed, or undefined if they can. An island must start each round from exactly
 * the merged parameters of the whole model, on data that the host also has.
 */
export function whyUnverifiable(job: Job, parameters: number): string | undefined {
  const { trained = parameters, frozen = 0 } = (job.model.lora && minParameterCounts(job)) ?? {};
  const circumstances: CircumstanceId[] = ['verification'];
  if (frozen > MAX_VERIFIED_BASE_PARAMETERS) circumstances.push('large-base');
  if (trained > MAX_PARAMETERS) circumstances.push('large-model');
  if (streamedDatasetOf(job) !== undefined) circumstances.push('streaming');
  const conflict = whyOff('verification', job, circumstances);
  if (conflict === undefined) return undefined;
  return conflict.remedy === '' ? conflict.reason : `${conflict.reason}. ${conflict.remedy}`;
}
