import type { CircumstanceId } from '../../../exchange/combinations/features.ts';
import { whyOff } from '../../../exchange/combinations/lookup.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { minParameterCounts } from '../../../island/core/memory-need.ts';

/** At this limit, the answer to one challenge takes four minutes to upload at 20 Mbit/s. */
const MAX_PARAMETERS = 150e6;

/** Why the work of this run's rented islands cannot be verified, or undefined if it can. */
export function whyUnverifiable(job: Job, parameters: number): string | undefined {
  const conflict = whyOff('verification', job, circumstancesOf(job, parameters));
  if (conflict === undefined) return undefined;
  return conflict.remedy === '' ? conflict.reason : `${conflict.reason}. ${conflict.remedy}`;
}

function circumstancesOf(job: Job, parameters: number): CircumstanceId[] {
  const { trained = parameters } = (job.model.lora && minParameterCounts(job)) ?? {};
  const circumstances: CircumstanceId[] = ['verification'];
  if (trained > MAX_PARAMETERS) circumstances.push('large-model');
  return circumstances;
}
