/** A run reports the loss that was measured, and who measured it. The host measures again what only one island validated. */

import { unpack } from '../../../exchange/outer/fragments/fragments.ts';
import { hasReferenceSet } from '../../../exchange/protocol/run-file/job.ts';
import { isLanguage } from '../../../ml/models/model.ts';
import { writeInBackground } from '../../../util/files.ts';
import { sanitized } from '../../../util/terminal-text.ts';
import type { WorkerAggregation } from '../../aggregation/worker-aggregation.ts';
import { blamesIslands } from '../../core/faults/index.ts';
import type { Summary } from '../../report/summary.ts';
import type { EndedRun, KeptModel } from '../checkpoints/best-model.ts';
import { withKeptFigures } from '../checkpoints/best-summary.ts';
import { hostLoss } from '../checkpoints/final-metrics.ts';
import type { HeldOutLoss } from '../checkpoints/held-out-metrics.ts';
import { ORIGINAL_BASE, savingTrained } from '../checkpoints/save-model.ts';
import { HostValidation } from '../evaluation/host-validation.ts';
import { withTrained } from '../prepare/parameters.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';

/** Within this share, the host's result confirms the island's, which then stays. */
const ROUNDING_SHARE = 1e-3;

export interface RunFolder {
  readonly prepared: PreparedRun;
  readonly folder: string;
}

/** The host has run the model, whose output is not finite. */
export class NotFiniteError extends Error {}

/** @throws NotFiniteError, or another Error whose message says why the host cannot measure */
export type MeasureModel = (model: KeptModel) => Promise<NonNullable<KeptModel['measured']>>;

/** Call it once the model's files are written. @param kept its parameters must be the whole model's */
export async function measureSavedModel(
  { prepared, folder }: RunFolder,
  kept: KeptModel,
  say: (sentence: string) => void,
  signal?: AbortSignal,
): ReturnType<MeasureModel> {
  const { model } = prepared;
  if (model === null) throw new Error("only the islands have the model's code");
  if (prepared.job.data.private && !hasReferenceSet(prepared.job))
    throw new Error('the validation data stay at the sites');
  if (!isLanguage(model)) {
    const measured = await hostLoss(prepared, kept.parameters);
    if (measured === undefined) throw new NotFiniteError('the model has no finite output on held-out data');
    return measured;
  }
  if (signal?.aborted === true) throw new Error('the run was stopped');
  const host = new HostValidation(folder, model, () => say('validating the saved model'), signal);
  const measured = await host.measure('saved', ORIGINAL_BASE).finally(() => host.close());
  if (measured === undefined) throw host.isNotFinite ? new NotFiniteError(host.failure) : new Error(host.failure);
  return measured;
}

/** Measures weights that may become the run's result. A language model is read from the folder, which it is written to. */
export async function measureCandidate(
  run: RunFolder,
  kept: KeptModel,
  say: (sentence: string) => void,
  signal?: AbortSignal,
): ReturnType<MeasureModel> {
  const { prepared, folder } = run;
  const parameters = withTrained(prepared, kept.parameters);
  if (prepared.model !== null && isLanguage(prepared.model) && !prepared.job.data.private && signal?.aborted !== true)
    await writeInBackground(savingTrained(folder, prepared, parameters, undefined, ORIGINAL_BASE));
  return measureSavedModel(run, { parameters }, say, signal);
}

/** The host's result on a federation's reference validation set; null if it is not finite. */
export async function measureReference(
  prepared: PreparedRun,
  aggregation: WorkerAggregation,
): Promise<HeldOutLoss | null> {
  const arrays = await Promise.all(
    aggregation.fragments.map(async (fragment, index) => [
      ...unpack(fragment, await aggregation.read('parameters', index, 0, fragment.elements)),
    ]),
  );
  return (await hostLoss(prepared, withTrained(prepared, new Map(arrays.flat())))) ?? null;
}

/** Whether only one untrusted island has measured the loss that a public run shows. */
export const isUnconfirmed = ({ settings, state }: EndedRun): boolean =>
  settings.open?.expectsOthers === true && state.lastValidation?.evaluators.length === 1;

/** Adds who has measured a served run's final loss. The host's own result replaces one that it contradicts. */
export async function withMeasuredLoss(
  given: Summary,
  run: EndedRun,
  kept: KeptModel,
  measure: () => ReturnType<MeasureModel>,
): Promise<Summary> {
  const { settings, state } = run;
  const { before, after, onIslands = { before, after } } = given.validationLoss;
  const islands = (kept.validated === undefined ? state.lastValidation : kept.validated)?.evaluators ?? [];
  const byHost = (summary: Summary): Summary => ({ ...summary, lossMeasuredBy: { host: true, islands: [] } });
  if (after !== onIslands.after) return settings.open === undefined ? given : byHost(given);
  const summary =
    after === null || islands.length === 0 ? given : { ...given, lossMeasuredBy: { host: false, islands } };
  if (kept.measured === undefined && (after === null || islands.length !== 1 || !blamesIslands(run))) return summary;
  try {
    const { loss, accuracy = null, sourceLosses } = kept.measured ?? (await measure());
    const described = withKeptFigures(given, {
      ...kept,
      validated: {
        runStep: kept.validated?.runStep ?? given.steps,
        loss,
        accuracy,
        ...(sourceLosses && { sourceLosses }),
      },
    });
    if (settings.evaluation.hasReference) return byHost(onReference(described, given, run, kept));
    if (after !== null && Math.abs(loss - after) <= ROUNDING_SHARE * loss)
      return { ...given, lossMeasuredBy: { host: true, islands } };
    const claim =
      after === null ? 'No island has measured a final loss' : `The islands' last loss is ${after.toFixed(4)}`;
    const lossNotice = `${claim}. The reported one is the host's, for the saved model.`;
    // The same island measured the lowest loss.
    return byHost({
      ...described,
      validationLoss: { ...described.validationLoss, onIslands },
      lowestLoss: null,
      lossNotice,
    });
  } catch (error) {
    if (settings.open?.expectsOthers !== true) return summary;
    const why = sanitized(error instanceof Error ? error.message : String(error), 300).replace(/\.$/, '');
    const lossNotice = `One volunteer has measured the final loss, and the host could not confirm it: ${why}.`;
    return { ...summary, lossNotice, isLossUnconfirmed: true };
  }
}

/** Both losses are the host's. The sites' mean is in `onIslands`, if they have measured the saved model. */
function onReference(described: Summary, given: Summary, { state }: EndedRun, kept: KeptModel): Summary {
  const { loss: before = null, accuracy = null } = state.divergence?.hostScore?.first ?? {};
  const onIslands = { before: state.firstLoss, after: kept.validated === undefined ? state.lastLoss : null };
  return {
    ...described,
    islandDetails: given.islandDetails,
    validationLoss: { before, after: described.validationLoss.after, onIslands },
    accuracy: accuracy === null ? null : { before: accuracy, after: kept.measured?.accuracy ?? null },
    lowestLoss: null,
  };
}
