/** Applies the table of feature combinations (`src/exchange/combinations`) to a run that is about to start. */

import { isHubDataset } from '../../../data/loading/hub-dataset-files.ts';
import { type CircumstanceId, FEATURES, type FeatureId } from '../../../exchange/combinations/features.ts';
import {
  asSentence,
  conflictsOf,
  involves,
  noticeOf,
  refusalsOf,
  restrictionsAmong,
} from '../../../exchange/combinations/lookup.ts';
import { STRATEGIES } from '../../../exchange/outer/strategies.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { SettingError } from '../../../util/setting-error.ts';

function circumstancesOf({
  data,
  outer: { strategy },
  inner,
  islands,
  stop: { steps },
}: Job): readonly CircumstanceId[] {
  const compresses =
    strategy !== 'auto' && STRATEGIES[strategy]({ islands, steps, inner: inner.optimizer }).upCodec !== 'f32';
  return [
    ...('paths' in data && data.paths.some(isHubDataset) ? (['hub-data'] as const) : []),
    ...(compresses ? (['strategy-compression'] as const) : []),
  ];
}

/**
 * Checks a new or a stored run.
 * @param only limits the check to the pairs with this feature, for a draft, whose other settings may yet change
 * @throws HelioError HELIO-1001 for the first pair of features that is refused
 */
export function checkCombinations(job: Job, only?: FeatureId): void {
  const refusal = refusalsOf(job, circumstancesOf(job)).find((each) => only === undefined || involves(each, only));
  if (refusal === undefined) return;
  // Most remedies change the other feature.
  const keys = [FEATURES[refusal.other], FEATURES[refusal.feature]].flatMap((each) => ('key' in each ? each.key : []));
  throw new SettingError(keys, asSentence(refusal.reason), refusal.remedy);
}

/** One notice for each feature of the run that another turns off. */
export const combinationNotices = (job: Job): readonly string[] =>
  restrictionsAmong(conflictsOf(job, circumstancesOf(job))).map((conflict) => noticeOf(conflict));
