/** An open run delivers a best model, and reports a final loss, only if a second island or the host confirms it. */

import { isConfirmed, isUnconfirmed } from '../../coordinator/core/faults/confirmation.ts';
import { isLastResort } from '../../coordinator/core/faults/final-model.ts';
import type { RunServer } from '../../coordinator/run-server.ts';
import { isLanguage } from '../../ml/models/model.ts';
import type { Summary } from '../../report/summary.ts';
import { writeInBackground } from '../../util/files.ts';
import { sanitized } from '../../util/terminal-text.ts';
import type { ConfirmModel, KeptModel } from '../checkpoints/best-model.ts';
import { ORIGINAL_BASE, savingTrained } from '../checkpoints/save-model.ts';
import { HostValidation, type Measured } from '../evaluation/host-validation.ts';
import { withTrained } from '../prepare/parameters.ts';
import { withKeptFigures } from './best-summary.ts';
import { finalLoss } from './final-metrics.ts';
import type { OpenedRun } from './open-run.ts';

/** Within this share, the host's result confirms the island's, which then stays. */
const ROUNDING_SHARE = 1e-3;

/** The host confirms a best model up to this multiple of the island's loss, which allows for a quantized base. */
const MAX_CONFIRMING_FACTOR = 1.05;

/** @throws Error whose message says why the host cannot measure */
export type MeasureSavedModel = () => Promise<Pick<Measured, 'loss' | 'accuracy' | 'sourceLosses'>>;

/** Call it once the model's files are written. @param kept its parameters must be the whole model's */
export async function measureSavedModel(
  { prepared, folder }: Pick<OpenedRun, 'prepared' | 'folder'>,
  kept: KeptModel,
  say: (sentence: string) => void,
  signal?: AbortSignal,
): ReturnType<MeasureSavedModel> {
  const { model } = prepared;
  if (model === null) throw new Error("only the islands have the model's code");
  if (!isLanguage(model)) return finalLoss(prepared, kept);
  if (signal?.aborted === true) throw new Error('the run was stopped');
  const host = new HostValidation(folder, model, () => say('validating the saved model'), signal);
  const measured = await host.measure('saved', ORIGINAL_BASE).finally(() => host.close());
  if (measured === undefined) throw new Error(host.failure);
  return measured;
}

/** Measures weights that may become the run's result. A language model is read from the folder, which it is written to. */
export async function measureCandidate(
  run: Pick<OpenedRun, 'prepared' | 'folder'>,
  kept: KeptModel,
  say: (sentence: string) => void,
  signal?: AbortSignal,
): ReturnType<MeasureSavedModel> {
  const { prepared, folder } = run;
  const parameters = withTrained(prepared, kept.parameters);
  if (prepared.model !== null && isLanguage(prepared.model) && signal?.aborted !== true)
    await writeInBackground(savingTrained(folder, prepared, parameters, undefined, ORIGINAL_BASE));
  return measureSavedModel(run, { parameters }, say, signal);
}

/** Accepts a best model that rests on one island's word only if the host measures the same, or as a last resort. */
export const confirmingModel =
  (
    run: Pick<RunServer, 'settings' | 'state'>,
    measure: (kept: KeptModel) => ReturnType<MeasureSavedModel>,
    say: (sentence: string) => void,
  ): ConfirmModel =>
  async (kept) => {
    if (isConfirmed(run, kept.validated)) return kept;
    const { loss, runStep } = kept.validated;
    const rejected = `the model of step ${runStep} is not the result: one island measured a loss of ${loss.toFixed(4)}`;
    try {
      const measured = await measure(kept);
      if (measured.loss <= MAX_CONFIRMING_FACTOR * loss) return { ...kept, measured };
      say(`${rejected}, and the host ${measured.loss.toFixed(4)}`);
    } catch (error) {
      if (isLastResort(run, kept.validated)) return kept;
      say(`${rejected}, and the host did not measure: ${clauseOf(error)}`);
    }
    return undefined;
  };

const clauseOf = (error: unknown): string =>
  sanitized(error instanceof Error ? error.message : String(error), 300).replace(/\.$/, '');

/** Makes a summary's losses those that a second island or the host has confirmed, or says that they are not. */
export async function withConfirmedLoss(
  given: Summary,
  run: Pick<RunServer, 'settings' | 'state'>,
  kept: KeptModel,
  measure: MeasureSavedModel,
): Promise<Summary> {
  const summary = await withConfirmedFinalLoss(given, run, kept, measure);
  if (!hasUnconfirmedInitialLoss(summary, run, kept)) return summary;
  return { ...summary, lossNotice: [summary.lossNotice, INITIAL_NOTICE].filter(Boolean).join(' ') };
}

const INITIAL_NOTICE = 'The initial loss is unconfirmed, because only one island has measured it.';

/** Whether a public run's initial loss is that of an island none of whose results another or the host has reproduced. */
function hasUnconfirmedInitialLoss(
  { validationLoss }: Summary,
  run: Pick<RunServer, 'settings' | 'state'>,
  kept: KeptModel,
): boolean {
  const { before, after, onIslands = validationLoss } = validationLoss;
  const { first, reference } = run.state.divergence ?? {};
  if (run.settings.open?.expectsOthers !== true || before === null || before !== onIslands.before) return false;
  if (first?.runStep !== 0 || isConfirmed(run, first)) return false;
  if ((kept.validated ?? reference)?.witness !== first.witness || after === null || onIslands.after === null)
    return true;
  // The same island has measured the final loss, which the host has checked.
  return Math.max(after / onIslands.after, onIslands.after / after) > MAX_CONFIRMING_FACTOR;
}

/** Replaces a final loss that rests on one island's word with the host's own, or else with none. */
async function withConfirmedFinalLoss(
  given: Summary,
  { settings, state }: Pick<RunServer, 'settings' | 'state'>,
  kept: KeptModel,
  measure: MeasureSavedModel,
): Promise<Summary> {
  const { before, after, onIslands = { before, after } } = given.validationLoss;
  const { best } = state.divergence ?? {};
  const isMeasured = kept.measured !== undefined && kept.validated?.runStep === best?.runStep;
  const isLowestConfirmed = best === undefined || isMeasured || isConfirmed({ settings, state }, best);
  const summary = isLowestConfirmed || given.lowestLoss == null ? given : { ...given, lowestLoss: null };
  if (after === null || after !== onIslands.after || !isUnconfirmed(settings, state, kept.validated)) return summary;
  const replaced = (validated: KeptModel['validated'], notice: string): Summary => {
    const described = withKeptFigures(summary, { ...kept, validated });
    return { ...described, validationLoss: { ...described.validationLoss, onIslands }, lossNotice: notice };
  };
  const claim = `One island measured a final loss of ${after.toFixed(4)}`;
  try {
    const { loss, accuracy = null, sourceLosses } = kept.measured ?? (await measure());
    if (Math.abs(loss - after) <= ROUNDING_SHARE * loss) return summary;
    const validated = { runStep: summary.steps, loss, accuracy, ...(sourceLosses && { sourceLosses }) };
    return replaced(validated, `${claim}. The reported one is the host's, for the saved model.`);
  } catch (error) {
    const last = state.divergence?.lastConfirmed;
    const confirmed = last && ` The last confirmed loss is ${last.loss.toFixed(4)}, at step ${last.runStep}.`;
    const notice = `${claim}, which no other island has confirmed. The host did not measure: ${clauseOf(error)}.${confirmed ?? ''}`;
    return { ...replaced(undefined, notice), isLossUnconfirmed: true };
  }
}
