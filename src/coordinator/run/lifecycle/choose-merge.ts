/**
 * Chooses the base into which a LoRA run's adapter is merged, and finds the loss of the model that is saved.
 *
 * Islands validate the adapter on the base as they hold it, so their loss is that of the merge into the dequantized
 * base. The host measures the other candidates if it can, and otherwise says how the saved model differs. The original
 * base is kept unless another is clearly better, because only then does the adapter alone give the saved model.
 */

import type { BaseStorage } from '../../../ml/models/quantization.ts';
import { BASE_NAMES } from '../../report/saved-model-text.ts';
import type { AdapterMerge } from '../../report/summary.ts';
import { ORIGINAL_BASE } from '../checkpoints/save-model.ts';
import type { Measured } from '../evaluation/host-validation.ts';
import { distinctFormats, type Validation } from './validated-bases.ts';

export interface MergeFacts {
  /** The islands' validations of the initial model, and of the trained weights that are saved. */
  readonly before: Validation | undefined;
  readonly after: Validation | undefined;
  /** How the weights of `after` differ from those that are saved, if they do. */
  readonly outdated: string | undefined;
  /** All validations of the run. Their formats stand in for those of its training steps. */
  readonly validations: readonly Validation[];
  /** The base to use if the run has no validation. */
  readonly unvalidatedBase: BaseStorage;
  /** False if the adapter did not learn to compensate for the quantization. */
  readonly mayDequantize: boolean;
  /** Whether merged weights are rounded to 16 bits. */
  readonly isRounded: boolean;
  /** Whether the run file sets the quantization. */
  readonly isRequested: boolean;
}

/** Each returns undefined if the host cannot measure. */
export interface Measurer {
  merge(base: BaseStorage): Promise<Measured | undefined>;
  /** The adapter beside the original base, which needs no merge. */
  adapter(): Promise<Measured | undefined>;
  /** Like `merge`, but saves the model first, and reads it from its files. */
  saved(base: BaseStorage): Promise<Measured | undefined>;
  base(): Promise<Measured | undefined>;
}

export interface MergeChoice {
  readonly base: BaseStorage;
  /** The host's figures, which replace those of the islands. */
  readonly before: Measured | undefined;
  readonly after: Measured | undefined;
  /** Set if an island quantized the base. */
  readonly merge: AdapterMerge | undefined;
  /** How the models behind the remaining figures of the islands differ from the base and from the saved model. */
  readonly differences: { readonly before: string | undefined; readonly after: string | undefined };
}

/** A dequantized base must lower the perplexity by 1 %, and the loss by 1 % if that is more. */
const MIN_GAIN = 0.01;
const isClearlyBetter = (loss: number, originalLoss: number): boolean =>
  originalLoss - loss > MIN_GAIN * Math.max(1, originalLoss);

const isQuantized = ({ format }: BaseStorage): boolean => format !== 'none';
const onlyBaseOf = (validation: Validation | undefined): BaseStorage | undefined =>
  validation?.bases.length === 1 ? validation.bases[0] : undefined;

export async function chooseMerge(facts: MergeFacts, measurer: Measurer): Promise<MergeChoice> {
  const { after, outdated, isRounded, mayDequantize, validations } = facts;
  const validated = onlyBaseOf(after);
  /** The islands' loss, if it is that of this merge apart from rounding. */
  const islandLoss = ({ format }: BaseStorage): number | undefined =>
    validated?.format === format && outdated === undefined ? after!.loss : undefined;
  const quantized = distinctFormats(validations.flatMap(({ bases }) => bases)).filter(isQuantized);

  // Merging a model that is large enough to be rounded takes longer than validating it, so it is merged only once.
  const expected = unmeasuredChoice(facts);
  const measure = (base: BaseStorage): Promise<Measured | undefined> => {
    if (isRounded && base.format === expected.format) return measurer.saved(base);
    return isRounded && !isQuantized(base) ? measurer.adapter() : measurer.merge(base);
  };

  const isKnown = islandLoss(ORIGINAL_BASE) !== undefined && !isRounded;
  const original = isKnown ? undefined : await measure(ORIGINAL_BASE);
  const originalLoss = isKnown ? after!.loss : original?.loss;
  const isSameData = original === undefined || after === undefined || original.tokens === after.tokens;
  const candidates = [{ base: ORIGINAL_BASE, measured: original, loss: originalLoss ?? islandLoss(ORIGINAL_BASE) }];
  for (const base of mayDequantize ? quantized : []) {
    const known = isSameData ? islandLoss(base) : undefined;
    // PyTorch's quantization is repeated by other code here, so a merge that is about to be saved is measured again.
    const isSettled =
      known !== undefined &&
      (!isClearlyBetter(known, originalLoss ?? 0) || (base.format === 'rotated-int8' && !isRounded));
    const measured = isSettled ? undefined : await measure(base);
    candidates.push({ base, measured, loss: measured?.loss ?? known });
  }
  const byLoss = candidates.filter(({ loss }) => loss !== undefined).toSorted((a, b) => a.loss! - b.loss!);
  const lossToBeat = candidates[0]!.loss;
  const { base, measured: compared } =
    lossToBeat === undefined
      ? { base: expected, measured: undefined }
      : (byLoss.find(({ loss }) => isClearlyBetter(loss!, lossToBeat)) ?? candidates[0]!);
  const isUnmerged = isRounded && isQuantized(expected) && !isQuantized(base);
  const measured = isUnmerged ? await measurer.saved(base) : compared;

  const before = needsBaseLoss(facts) || !isSameData ? await measurer.base() : undefined;
  const other = byLoss.find((each) => isQuantized(each.base));
  const format = (isQuantized(base) ? base : (other?.base ?? quantized[0]))?.format ?? 'none';
  return {
    base,
    before,
    after: measured,
    merge:
      format === 'none'
        ? undefined
        : {
            quantization: format,
            into: isQuantized(base) ? 'dequantized' : 'original',
            originalLoss: candidates[0]!.loss ?? null,
            dequantizedLoss: candidates.find((each) => each.base.format === format)?.loss ?? null,
          },
    differences: {
      before: before === undefined ? baseDifference(facts.before, ORIGINAL_BASE) : undefined,
      after: measured === undefined ? afterDifference(facts, base) : undefined,
    },
  };
}

/** Without a comparison, only NF4 counts as clearly better, and only if most of the training ran on it. */
function unmeasuredChoice({ after, validations, mayDequantize, unvalidatedBase }: MergeFacts): BaseStorage {
  if (!mayDequantize) return ORIGINAL_BASE;
  const validated = onlyBaseOf(after);
  if (validated === undefined) return unvalidatedBase;
  if (validated.format !== 'nf4') return ORIGINAL_BASE;
  const trained = validations.filter(({ runStep }) => runStep > 0);
  const alike = trained.filter((each) => onlyBaseOf(each)?.format === validated.format);
  return 2 * alike.length >= trained.length ? validated : ORIGINAL_BASE;
}

/** A default run on a CPU has an int8 base, and pays for one pass only. */
function needsBaseLoss({ before, isRequested }: MergeFacts): boolean {
  if (baseDifference(before, ORIGINAL_BASE) === undefined) return false;
  return isRequested || before!.bases.some(({ format }) => format === 'nf4');
}

function baseDifference(validation: Validation | undefined, { format }: BaseStorage): string | undefined {
  if (validation === undefined || onlyBaseOf(validation)?.format === format) return undefined;
  const names = [...new Set(validation.bases.map((base) => BASE_NAMES[base.format]))];
  if (names.length === 0) return 'on a base that islands may have quantized';
  return validation.bases.length === 1 ? `on the ${names[0]} base` : `by islands with ${names.join(' and ')} bases`;
}

function afterDifference({ after, outdated, isRounded }: MergeFacts, saved: BaseStorage): string | undefined {
  if (after === undefined) return undefined;
  const rounding = isRounded ? 'before the merged weights were rounded to 16 bits' : undefined;
  return [outdated, baseDifference(after, saved), rounding].filter(Boolean).join(', ') || undefined;
}
