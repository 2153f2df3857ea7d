import { streamedDatasetOf } from '../../data-loading/hub-dataset-files.ts';
import { minParameterCounts } from '../../island/core/memory-need.ts';
import { MAX_VERIFIED_BASE_PARAMETERS } from '../../market/core/verification-rate.ts';
import { pyTorchReason } from '../../protocol/run-file/requirements.ts';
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
  const { outer, model, data, inner, rl } = job;
  if (rl !== undefined) return 'its rollouts are not stored (learners check them, but nobody checks a learner)';
  const reason = pyTorchReason(job);
  if (reason !== undefined) return `${reason}, which the host's embedded engine cannot recompute`;
  const { trained = parameters, frozen = 0 } = (model.lora && minParameterCounts(job)) ?? {};
  if (frozen > MAX_VERIFIED_BASE_PARAMETERS)
    return `its base has more than ${MAX_VERIFIED_BASE_PARAMETERS / 1e9} billion parameters`;
  if (trained > MAX_PARAMETERS) return `it has more than ${MAX_PARAMETERS / 1e6} million parameters`;
  if (model.architecture === 'external') return "only its islands have the model's code";
  if (data.private) return 'its data is private';
  if (streamedDatasetOf({ data }) !== undefined) return 'its text is streamed; set maxGB in the data set name';
  if (outer.secureAggregation !== undefined) return 'its updates are masked by secure aggregation';
  if (outer.strategy === 'scaffold') return 'its islands use private SCAFFOLD control variates';
  if (inner.precision !== 'float32') return `inner.precision is ${inner.precision}`;
  if (inner.differentialPrivacy !== undefined) return 'its islands add private noise (inner.differentialPrivacy)';
  if (outer.fragments > 1) return `outer.fragments is ${outer.fragments}`;
  if (outer.shareMomentumEvery !== undefined) return 'its islands average their momentum';
  if (outer.pull === 'due') return 'outer.pull is due';
  if (outer.maxStaleness > 0) return `outer.maxStaleness is ${outer.maxStaleness}`;
  if (outer.overlapSteps > 0) return `outer.overlapSteps is ${outer.overlapSteps}`;
  if (outer.localShare > 0) return `outer.localShare is ${outer.localShare}`;
  if (outer.carryOver) return 'outer.carryOver is set';
  return outer.oneStepDelay ? 'outer.oneStepDelay is set' : undefined;
}
