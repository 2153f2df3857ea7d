/** Decides which weights a run saves, and makes its summary's losses those of the saved files. */

import { holdsOutOwn } from '../../../exchange/protocol/run-file/job.ts';
import { keepsHalf } from '../../../ml/models/hugging-face.ts';
import { isLanguage, parametersOf } from '../../../ml/models/model.ts';
import type { BaseStorage } from '../../../ml/models/quantization.ts';
import { type ParameterArrays, trainable } from '../../../ml/tensor/parameters.ts';
import { sanitized } from '../../../util/terminal-text.ts';
import type { RunState } from '../../core/state.ts';
import type { Summary } from '../../report/summary.ts';
import type { Ending } from '../../run-server.ts';
import type { KeptModel } from '../checkpoints/best-model.ts';
import type { ModelWriter } from '../checkpoints/model-writer.ts';
import { defaultBaseOf, ORIGINAL_BASE } from '../checkpoints/save-model.ts';
import { HostValidation } from '../evaluation/host-validation.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import { chooseMerge, type MergeChoice } from './choose-merge.ts';
import type { OpenedRun } from './open-run.ts';
import { basesOf, mayQuantize, readValidations, type Validation } from './validated-bases.ts';

export interface SavedModelChoice {
  /** The base into which the adapter is merged. */
  readonly base: BaseStorage;
  /** Replaces the islands' figures in a summary with those of the saved model. */
  describe(summary: Summary): Summary;
}

/** @param signal cancels the host's validation */
export async function chooseSavedModel(
  { prepared, folder }: Pick<OpenedRun, 'prepared' | 'folder'>,
  state: RunState,
  kept: KeptModel,
  { status }: Pick<Ending, 'status'>,
  writer: ModelWriter,
  say: (sentence: string) => void,
  signal?: AbortSignal,
): Promise<SavedModelChoice> {
  const { job, model } = prepared;
  const isInitial = state.merges === 0 || (state.divergence?.diverged !== undefined && !kept.validated?.runStep);
  const loss = kept.validated?.loss ?? (state.lastLossMerges > 0 && !isInitial ? state.lastLoss : null);
  // A log that cannot be read must not keep the model from being saved.
  const validations = await readValidations(folder, prepared).catch(() => []);
  const validationWith = (loss: number | null): Validation | undefined =>
    loss === null
      ? undefined
      : (validations.findLast((each) => each.loss === loss) ?? {
          runStep: 0,
          loss,
          tokens: 0,
          bases: basesOf(prepared),
        });
  const after = validationWith(loss);
  const outdated = after === undefined || kept.validated !== undefined ? undefined : whyOutdated(prepared, state);
  if (model === null || !isLanguage(model) || model.lora === undefined) {
    const notice = outdated && `The final loss was measured ${outdated}, and may differ from that of the saved model.`;
    return { base: ORIGINAL_BASE, describe: (summary) => ({ ...summary, ...(notice && { lossNotice: notice }) }) };
  }
  if (job.rl !== undefined) {
    const notice = mayQuantize(prepared) && { lossNotice: RL_NOTICE };
    return { base: ORIGINAL_BASE, describe: (summary) => ({ ...summary, ...notice }) };
  }

  const refusal = holdsOutOwn(job)
    ? 'the validation data stay at the sites'
    : status !== 'finished'
      ? 'the run did not finish'
      : undefined;
  const mayMeasure = refusal === undefined && (after !== undefined || state.evaluations > 0);
  const host = new HostValidation(folder, model, () => say('validating the saved model'), signal);
  const trained = (): ParameterArrays =>
    new Map(trainable(parametersOf(model)).map(({ name }) => [name, kept.parameters.get(name)!]));
  const choice = await chooseMerge(
    {
      // The initial DPO loss is ln 2 on any base.
      before: job.dpo === undefined ? validationWith(state.firstLoss) : undefined,
      after,
      outdated,
      validations,
      unvalidatedBase: defaultBaseOf(job),
      // DPO's reference model is quantized too, so its adapter gains nothing by compensating.
      mayDequantize: job.dpo === undefined && !isInitial,
      isRounded: keepsHalf(model) && [...prepared.base!.sources.values()].some(({ half }) => half !== undefined),
      isRequested: job.model.quantization !== undefined,
    },
    {
      merge: async (base) => (mayMeasure ? host.measure(trained, base) : undefined),
      adapter: async () => (mayMeasure ? host.measure(trained, 'unmerged') : undefined),
      async saved(base) {
        if (!mayMeasure || !(await host.isAble())) return undefined;
        await writer.save(base);
        return host.measure('saved', base);
      },
      base: async () => (mayMeasure ? host.measure(undefined, ORIGINAL_BASE) : undefined),
    },
  ).finally(() => host.close());
  const notice = lossNoticeOf(choice, refusal ?? host.failure);
  return { base: choice.base, describe: (summary) => withChoice(summary, choice, notice) };
}

const RL_NOTICE = 'Islands may have measured the reward on a quantized base. The saved model has the original base.';

/** How the last validated weights differ from the run's last ones. */
function whyOutdated({ job }: PreparedRun, { lastLossMerges, merges, settled }: RunState): string | undefined {
  if (lastLossMerges !== merges) return 'before the last merge of updates';
  return job.outer.tailAverage > 0 && settled !== merges ? 'before weight averaging' : undefined;
}

function lossNoticeOf(
  { differences: { before, after } }: MergeChoice,
  failure: string | undefined,
): string | undefined {
  const sentences = [
    before && `The initial loss was measured ${before}.`,
    after && `The final loss was measured ${after}; \`heliotrope eval\` measures the saved files.`,
    (before ?? after) && failure && `The host did not measure: ${sanitized(failure, 300).replace(/\.$/, '')}.`,
  ];
  return sentences.filter(Boolean).join(' ') || undefined;
}

function withChoice(summary: Summary, { before, after, merge }: MergeChoice, notice: string | undefined): Summary {
  const labelled = { ...summary, ...(merge && { adapterMerge: merge }), ...(notice && { lossNotice: notice }) };
  if ((before ?? after) === undefined) return labelled;
  const { limited, ...onIslands } = summary.validationLoss;
  const losses = { before: before?.loss ?? onIslands.before, after: after?.loss ?? onIslands.after };
  const exp = (loss: number | null): number | null => (loss === null ? null : Math.exp(loss));
  return {
    ...labelled,
    validationLoss: { ...losses, onIslands, ...(after === undefined && limited && { limited }) },
    perplexity: summary.perplexity && { before: exp(losses.before), after: exp(losses.after) },
    accuracy: summary.accuracy && { ...summary.accuracy, after: after?.accuracy ?? summary.accuracy.after },
  };
}
