/**
 * Chooses the model that a run delivers: the last one, unless the run has diverged, keeps its best model, or the host or
 * all evaluators find the last one clearly worse. `coordinator/core/faults/index.ts` states the rule.
 */

import type { ParameterArrays } from '../../../ml/tensor/parameters.ts';
import { blamesIslands, hasRisenClearly, lastVotes, mayOverfit } from '../../core/faults/index.ts';
import { FAR_FACTOR, TOLERANCE } from '../../core/validation/evaluation-answers.ts';
import { type BestModel, beatsLastModel, type EndedRun, type KeptModel } from '../checkpoints/best-model.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import { type MeasureModel, NotFiniteError } from './measured-loss.ts';

/** Whether the host chooses by its own measurements: on a reference set, or if the islands' results are missing or in doubt. */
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
  const [{ settings, state }, { job }] = [run, prepared];
  const earlier = await bestModel.result(prepared, run);
  if (!hostDecides(run, earlier)) return earlier ?? { parameters: await readLast() };
  const hasDiverged = state.divergence?.diverged !== undefined;
  let isHostAble = true;
  const measured = async (model: KeptModel): Promise<KeptModel> => {
    try {
      return { ...model, measured: await measure(model) };
    } catch (error) {
      isHostAble = error instanceof NotFiniteError;
      return model;
    }
  };
  // If the last model has no finite result, the host can still measure an earlier one. Its own failure proves nothing.
  const lossOf = ({ measured }: KeptModel): number => measured?.loss ?? Number.POSITIVE_INFINITY;
  const wantsBest = job.checkpoints.keepBest === true || hasDiverged;
  const isLower = (loss: number, than: number): boolean =>
    (wantsBest ? loss : (1 + TOLERANCE) * loss) < than &&
    beatsLastModel(loss, { ...state, lastLoss: than }, 'paths' in job.data);
  const first = await measured(hasDiverged ? earlier! : { parameters: await readLast() });
  let best = first;
  for (const saved of await bestModel.saved(run)) {
    if (!isHostAble) break;
    // The evaluators may have measured their choice on a quantized base, with a higher loss than the host would.
    const isTheirChoice = !hasDiverged && saved.model.runStep === earlier?.validated?.runStep;
    const isCandidate = isTheirChoice || isLower(saved.model.loss, lossOf(best));
    if (!isCandidate || (saved.model.merges === state.merges && !hasDiverged)) continue;
    const other = await measured(await bestModel.weightsOf(prepared, saved));
    if (isLower(lossOf(other), lossOf(best))) best = other;
  }
  // In a public run, one island's result is not enough to replace the last model.
  const hasOneEvaluator = settings.open?.expectsOthers === true && earlier?.validated?.evaluators?.length === 1;
  if (best.measured === undefined) return hasOneEvaluator ? first : (earlier ?? first);
  // A small rise may be noise in the validation data, so the owner gets both models, unless an island has concealed it.
  const isConcealed = state.lastLossMerges === state.merges && (1 + TOLERANCE) * (state.lastLoss ?? 0) < lossOf(first);
  const isClear = settings.evaluation.hasReference || isConcealed || FAR_FACTOR * lossOf(best) < lossOf(first);
  if (best === first || wantsBest || (isClear && job.checkpoints.keepBest !== false)) return best;
  return { ...first, lower: { runStep: best.validated!.runStep, loss: lossOf(best) } };
}
