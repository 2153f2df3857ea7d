/** Applies the table of feature combinations (`src/combinations`) to a run that is about to start. */
import type { CircumstanceId, FeatureId } from '../../combinations/features.ts';
import {
  asSentence,
  conflictsOf,
  type FoundConflict,
  involves,
  noticeOf,
  refusalError,
  refusalsOf,
  restrictionsAmong,
} from '../../combinations/lookup.ts';
import { isHubDataset } from '../../data-loading/hub-dataset-files.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';

const circumstancesOf = ({ data }: Job): readonly CircumstanceId[] =>
  'paths' in data && data.paths.some(isHubDataset) ? ['hub-data'] : [];

function refuseFirst(conflicts: readonly FoundConflict[]): void {
  if (conflicts[0] !== undefined) throw refusalError('HELIO-1001', conflicts[0]);
}

/**
 * Checks a new or a stored run.
 * @param only limits the check to the pairs with this feature, for a job whose other defaults are still provisional
 * @throws HelioError HELIO-1001 for the first pair of features that is refused
 */
export function checkCombinations(job: Job, only?: FeatureId): void {
  const refusals = refusalsOf(job, circumstancesOf(job)).filter(({ onlyNewRuns }) => onlyNewRuns !== true);
  refuseFirst(refusals.filter((conflict) => only === undefined || involves(conflict, only)));
}

/** @throws HelioError HELIO-1001 for a pair that is refused, although stored runs of earlier releases may have it */
export function checkNewCombinations(job: Job): void {
  refuseFirst(refusalsOf(job, circumstancesOf(job)).filter(({ onlyNewRuns }) => onlyNewRuns === true));
}

/** One notice for each feature of the run that another turns off, and for each pair that a new run could not have. */
export function combinationNotices(job: Job): readonly string[] {
  const conflicts = conflictsOf(job, circumstancesOf(job));
  return [
    ...conflicts
      .filter(({ onlyNewRuns }) => onlyNewRuns)
      .map(({ reason, remedy }) => `${asSentence(reason)} ${remedy}`),
    ...restrictionsAmong(conflicts).map((conflict) => noticeOf(conflict)),
  ];
}
