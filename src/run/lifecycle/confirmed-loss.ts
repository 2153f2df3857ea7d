/** An open run reports a final loss only if two islands have measured the saved model, or the host has. */

import { isUnconfirmed } from '../../coordinator/core/confirmation.ts';
import type { RunServer } from '../../coordinator/run-server.ts';
import { isLanguage } from '../../ml/models/model.ts';
import type { Summary } from '../../report/summary.ts';
import { sanitized } from '../../util/terminal-text.ts';
import type { KeptModel } from '../checkpoints/best-model.ts';
import { ORIGINAL_BASE } from '../checkpoints/save-model.ts';
import { HostValidation, type Measured } from '../evaluation/host-validation.ts';
import { withKeptFigures } from './best-summary.ts';
import { finalLoss } from './final-metrics.ts';
import type { OpenedRun } from './open-run.ts';

/** Within this share, the host's result confirms the island's, which then stays. */
const ROUNDING_SHARE = 1e-3;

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

/** Replaces a final loss that rests on one island's word with the host's own, or else with none. */
export async function withConfirmedLoss(
  summary: Summary,
  { settings, state }: Pick<RunServer, 'settings' | 'state'>,
  kept: KeptModel,
  measure: MeasureSavedModel,
): Promise<Summary> {
  const { before, after, onIslands = { before, after } } = summary.validationLoss;
  if (after === null || after !== onIslands.after || !isUnconfirmed(settings, state, kept.validated)) return summary;
  const replaced = (validated: KeptModel['validated'], notice: string): Summary => {
    const described = withKeptFigures(summary, { ...kept, validated });
    return { ...described, validationLoss: { ...described.validationLoss, onIslands }, lossNotice: notice };
  };
  const claim = `One island measured a final loss of ${after.toFixed(4)}`;
  try {
    const { loss, accuracy = null, sourceLosses } = await measure();
    if (Math.abs(loss - after) <= ROUNDING_SHARE * loss) return summary;
    const validated = { runStep: summary.steps, loss, accuracy, ...(sourceLosses && { sourceLosses }) };
    return replaced(validated, `${claim}. The reported one is the host's, for the saved model.`);
  } catch (error) {
    const why = sanitized(error instanceof Error ? error.message : String(error), 300).replace(/\.$/, '');
    const last = state.divergence?.lastConfirmed;
    const confirmed = last && ` The last confirmed loss is ${last.loss.toFixed(4)}, at step ${last.runStep}.`;
    const notice = `${claim}, which no other island has confirmed. The host did not measure: ${why}.${confirmed ?? ''}`;
    return { ...replaced(undefined, notice), isLossUnconfirmed: true };
  }
}
