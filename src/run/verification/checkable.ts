import { streamedDatasetOf } from '../../island/node/data/hub-dataset-files.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';

/**
 * What an island keeps and has to show grows with them: 5 to 8 bytes each. Over a home's line of 20 Mbit/s that is up to eight minutes here, about as long as a round of such a
 * model takes; the next update waits behind it.
 */
const MOST_PARAMETERS = 150e6;

/**
 * Why a round of this run cannot be computed again; undefined where it can. Its island has to begin it with the global parameters alone, whole and as they were merged, on data
 * that the host has too.
 */
export function whyUnchecked({ outer, model, data, inner }: Job, parameters: number): string | undefined {
  if (parameters > MOST_PARAMETERS) return `it has more than ${MOST_PARAMETERS / 1e6} million parameters`;
  if (model.architecture === 'external') return 'only its islands know the model';
  if (data.private) return 'its data stay with their owners';
  if (streamedDatasetOf({ data }) !== undefined) return 'its text is streamed; set maxGB in the data set name';
  if (outer.secureAggregation !== undefined) return 'its updates are under masks';
  if (outer.strategy === 'scaffold') return 'its islands correct their steps by what they keep to themselves';
  if (inner.precision !== 'float32') return `inner.precision is ${inner.precision}`;
  if (inner.differentialPrivacy !== undefined) return 'its islands train with noise of their own';
  if (outer.fragments > 1) return `outer.fragments is ${outer.fragments}`;
  if (outer.shareMomentumEvery !== undefined) return 'its islands average their momentum';
  if (outer.pull === 'due') return 'outer.pull is due';
  if (outer.maxStaleness > 0) return `outer.maxStaleness is ${outer.maxStaleness}`;
  if (outer.overlapSteps > 0) return `outer.overlapSteps is ${outer.overlapSteps}`;
  if (outer.localShare > 0) return `outer.localShare is ${outer.localShare}`;
  if (outer.carryOver) return 'outer.carryOver is set';
  return outer.oneStepDelay ? 'outer.oneStepDelay is set' : undefined;
}
