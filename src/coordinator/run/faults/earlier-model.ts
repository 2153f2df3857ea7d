/**
 * Reports what the votes have left undecided. A run cannot tell wrong data from unusual data, or which of two islands is
 * right. It delivers its last model, and the owner gets each evaluator's figures and an earlier model to compare.
 */

import { mkdir, rm } from 'node:fs/promises';
import path from 'node:path';
import { EARLIER_MODEL } from '../../../exchange/protocol/result.ts';
import type { Say } from '../../../util/notices.ts';
import { tryOptionalOutput } from '../../../util/optional-output.ts';
import {
  blamesIslands,
  conductOf,
  hasRisen,
  isDiscarded,
  lastVotes,
  mayOverfit,
  mergedSince,
  scoreOf,
  suspensionOf,
  validatesOwnData,
  wasRuined,
} from '../../core/faults/index.ts';
import { allIslands } from '../../core/membership/roster.ts';
import type { Summary } from '../../report/summary.ts';
import { undecidedText } from '../../report/undecided-text.ts';
import type { BlobStore } from '../../store/blobs.ts';
import type { BestModel, EndedRun, KeptModel } from '../checkpoints/best-model.ts';
import { writeCheckpointModel } from '../checkpoints/save-model.ts';
import type { RunFolder } from './measured-loss.ts';

export type Findings = Pick<Summary, 'sitesWarning' | 'lossByIsland'>;

/** Writes an earlier model into the run's folder, if an evaluator prefers it. @param kept the run's result */
export async function reportUndecided(
  { prepared, folder }: RunFolder,
  { bestModel, blobs }: { readonly bestModel: BestModel; readonly blobs: BlobStore },
  run: EndedRun,
  { validated, measured, lower }: KeptModel,
  say: Say,
): Promise<Findings> {
  const { settings, state } = run;
  const [target, saved] = [path.join(folder, EARLIER_MODEL), await bestModel.saved(run)];
  const remove = (): Promise<void> => rm(target, { recursive: true, force: true });
  // An earlier session's is outdated, unless the run has no saved weights from which to write it again.
  if (saved.length > 0) await remove();
  if (!blamesIslands(run)) return {};
  const isLast = validated === undefined && state.divergence?.diverged === undefined;
  const isActive = (island: string): boolean => suspensionOf(state, island) === undefined;
  const keptMerges = saved.find(({ model }) => model.runStep === validated?.runStep)?.model.merges ?? state.merges;
  const later = mergedSince(state, keptMerges).filter(({ name, conduct }) => {
    const [first, last] = conduct!.merges!;
    return isActive(name) && first > state.fragments.length && last - keptMerges > keptMerges - first;
  });
  // Under differential privacy, ε does not cover a site's figures.
  const votes =
    isLast && settings.outer.differentialPrivacy === undefined
      ? lastVotes(run).filter(({ island }) => isActive(island))
      : [];
  const risen = votes.filter(({ score }) => hasRisen(score));
  const isOwnData = validatesOwnData(settings);
  const isOverfit = !isOwnData && lower === undefined && risen.every(({ score }) => mayOverfit(score));
  const lowest = Math.max(lower?.runStep ?? 0, ...risen.map(({ score }) => score.lowest.runStep));
  const earlier = saved.find(({ model }) => model.runStep <= lowest && model.merges < state.merges);
  const write = async (): Promise<number> => {
    await mkdir(target);
    await writeCheckpointModel(target, prepared, blobs, earlier!.blobs);
    return earlier!.model.runStep;
  };
  const isWanted = earlier !== undefined && !isOverfit && settings.evaluation.hasReference !== true;
  const earlierStep = isWanted ? await tryOptionalOutput('the earlier model', say, write) : undefined;
  if (isWanted && earlierStep === undefined) await remove();
  const lossByIsland = votes.map(({ island, score: { first, lowest, highest, last } }) => ({
    ...{ island, first: first.loss, lowest: lowest.loss, lowestStep: lowest.runStep },
    ...{ highest: highest.loss, highestStep: highest.runStep, last: last.loss },
  }));
  const sitesWarning = undecidedText(prepared.job, {
    ...{ isOwnData, isOverfit, earlierStep },
    lastSteps: new Map(
      risen.flatMap(({ island, score: { last } }) =>
        last.merges < state.lastLossMerges ? [[island, last.runStep]] : [],
      ),
    ),
    onHost: lower && { lowest: lower.loss, last: measured?.loss ?? Number.POSITIVE_INFINITY },
    omitted: isOwnData && state.divergence?.diverged === undefined ? later.map(({ name }) => name) : [],
    risen: lossByIsland.filter((_, i) => hasRisen(votes[i]!.score)),
    others: lossByIsland.filter((_, i) => !hasRisen(votes[i]!.score)),
    ruined: lossByIsland.filter((_, i) => wasRuined(votes[i]!.score, state.firstLoss)),
    overflowed: allIslands(state.islands).flatMap((island) => {
      const { overflowMerges: merges } = conductOf(island);
      const isKept = merges !== undefined && merges <= keptMerges && !isDiscarded(state, merges);
      return isKept && isActive(island.name) && scoreOf(state, island) === undefined ? island.name : [];
    }),
    outsized: allIslands(state.islands).flatMap((island) => {
      const { skipped = 0, clipped = 0 } = conductOf(island);
      return skipped + clipped > 0 && isActive(island.name) ? [[island.name, skipped + clipped] as const] : [];
    }),
  });
  return sitesWarning === undefined ? {} : { sitesWarning, lossByIsland };
}
