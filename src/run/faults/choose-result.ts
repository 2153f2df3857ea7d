/**
 * Chooses the model that a run delivers: the last one, unless the run has diverged, keeps its best model, or the host or
 * all evaluators find the last one worse. `coordinator/core/faults/index.ts` states the rule.
 */

import { blamesIslands, hasRisenClearly, lastVotes, mayOverfit } from '../../coordinator/core/faults/index.ts';
import { TOLERANCE } from '../../coordinator/core/validation/evaluation-answers.ts';
import type { ParameterArrays } from '../../ml/tensor/parameters.ts';
import { type BestModel, beatsLastModel, type EndedRun, type KeptModel } from '../checkpoints/best-model.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import type { MeasureModel } from './measured-loss.ts';

/** Whether the host has the last word, if it can measure: on a reference set, or where the islands' word is not enough. */
function hostDecides(run: EndedRun, earlier: KeptModel | undefined): boolean {
  const { settings, state } = run;
  if (settings.evaluation.hasReference === true) return true;
  if (!blamesIslands(run) || settings.evaluation.parts === 0 || state.merges === 0) return false;
  if (earlier === undefined && state.lastLossMerges !== state.merges) return true;
  if (lastVotes(run).some(({ score }) => hasRisenClearly(score) && !mayOverfit(score))) return true;
  return settings.open!.expectsOthers && (earlier !== undefined || state.lastValidation?.isCrossChecked !== true);
}

/** @param readLast called at most once */
export async function chooseResult(
  run: EndedRun,
  prepared: PreparedRun,
  bestModel: BestModel,
  readLast: () => Promise<ParameterArrays>,
  measure: MeasureModel,
): Promise<KeptModel> {
  const earlier = await bestModel.result(prepared, run);
  if (!hostDecides(run, earlier)) return earlier ?? { parameters: await readLast() };
  const hasDiverged = run.state.divergence?.diverged !== undefined;
  const measured = (model: KeptModel): Promise<KeptModel> =>
    measure(model).then(
      (result) => ({ ...model, measured: result }),
      () => model,
    );
  let kept = await measured(hasDiverged ? earlier! : { parameters: await readLast() });
  // If the last model has no finite result, the host can still measure an earlier one.
  const lossOf = ({ measured }: KeptModel): number => measured?.loss ?? Number.POSITIVE_INFINITY;
  const mayChoose = run.settings.divergence !== undefined || earlier !== undefined;
  const tolerance = prepared.job.checkpoints.keepBest === true || hasDiverged ? 0 : TOLERANCE;
  const isBetter = (loss: number): boolean =>
    (1 + tolerance) * loss < lossOf(kept) &&
    beatsLastModel(loss, { ...run.state, lastLoss: lossOf(kept) }, 'paths' in prepared.job.data);
  for (const saved of mayChoose && prepared.job.checkpoints.keepBest !== false ? await bestModel.saved(run) : []) {
    if (!isBetter(saved.model.loss) || (saved.model.merges === run.state.merges && !hasDiverged)) continue;
    const other = await measured(await bestModel.weightsOf(prepared, saved));
    if (other.measured === undefined) break;
    if (isBetter(lossOf(other))) kept = other;
  }
  // In a public run, one island's word does not replace the last model.
  const isOneWord = run.settings.open?.expectsOthers === true && earlier?.validated?.evaluators?.length === 1;
  return kept.measured !== undefined || (isOneWord && !hasDiverged) ? kept : (earlier ?? kept);
}
