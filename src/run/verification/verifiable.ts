import type { CircumstanceId } from '../../combinations/features.ts';
import { whyOff } from '../../combinations/lookup.ts';
import { isStreamed } from '../../data-loading/hub-dataset-files.ts';
import { minParameterCounts } from '../../island/core/memory-need.ts';
import { MAX_VERIFIED_BASE_PARAMETERS } from '../../market/core/verification-rate.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';

/** At this limit, the answer to one challenge takes four minutes to upload at 20 Mbit/s. */
const MAX_PARAMETERS = 150e6;

/** Why the work of this run's rented islands cannot be verified, or undefined if it can. */
export function whyUnverifiable(job: Job, parameters: number): string | undefined {
  const conflict = whyOff('verification', job, circumstancesOf(job, parameters));
  if (conflict === undefined) return undefined;
  return conflict.remedy === '' ? conflict.reason : `${conflict.reason}. ${conflict.remedy}`;
}

/** Whether a verifiable run can also recompute whole rounds, for islands that cannot commit to steps. */
export const canRepeatRounds = (job: Job, parameters: number): boolean =>
  whyOff('round-verification', job, [...circumstancesOf(job, parameters), 'round-verification']) === undefined;

function circumstancesOf(job: Job, parameters: number): CircumstanceId[] {
  const { trained = parameters, frozen = 0 } = (job.model.lora && minParameterCounts(job)) ?? {};
  const circumstances: CircumstanceId[] = ['verification'];
  if (frozen > MAX_VERIFIED_BASE_PARAMETERS) circumstances.push('large-base');
  if (trained > MAX_PARAMETERS) circumstances.push('large-model');
  if (isStreamed(job)) circumstances.push('streaming');
  return circumstances;
}
