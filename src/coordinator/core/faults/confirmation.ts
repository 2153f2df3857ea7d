import { islandOf } from '../membership/roster.ts';
import { type RunSettings, type RunState, runStepOf } from '../state.ts';
import type { Transition } from '../transition.ts';
import { MAX_LOSS } from '../validation/evaluation-answers.ts';
import { reopenMerges } from './blame.ts';
import type { Measurement, ValidatedModel } from './divergence-state.ts';
import {
  blamesIslands,
  changeConduct,
  changeWatch,
  conductOf,
  suspend,
  trainingLossOf,
  watchOf,
} from './suspension.ts';

/**
 * The status of an open run's validation results: confirmed, unconfirmed or withdrawn.
 *
 * One island's result is unconfirmed until another island reproduces one of that island's. Its weights are saved as a
 * point to return to, or one bad night would erase a lone sound island's day. They are not the run's result
 * (`confirmed-loss.ts`), and the result meets no stop rule of a public run. If the model may have been damaged since, the
 * run returns to those weights, and blames nobody on another island's word before that island has measured them.
 */

/** Two results differ beyond this factor, which allows for other parts, precisions and quantizations. */
export const AGREEMENT_FACTOR = 1.25;
/** The factor by which a result may be lower than another island's for the same weights. */
export const SAME_MODEL_FACTOR = 1.05;
/** A result is false at this factor from the training loss and from another island's result for the same model. */
export const FALSE_FACTOR = 5;
/** On the host's validation data, two islands that agree refute a third at this factor. */
export const OUTVOTED_FACTOR = 2;
const MAX_REFUTED = 8;

export const ratioOf = (a: number, b: number): number => (a === b ? 1 : Math.max(a / b, b / a));
export const lossText = (loss: number): string =>
  loss >= MAX_LOSS ? 'not finite' : String(Number(loss.toPrecision(3)));
export const resultsOf = (tx: Transition, island: string) => conductOf(tx.islandOf(island)).results;
export const isTrusted = (tx: Transition, island: string): boolean =>
  (resultsOf(tx, island) ?? 'doubted') !== 'doubted';

/**
 * Whether a loss of an open run rests on one island's word. A private run's only island is its owner's choice.
 * @param model by default, the last validated one
 */
export function isUnconfirmed(settings: RunSettings, state: RunState, model?: Pick<Measurement, 'witness'>): boolean {
  const { witness, isRepeated }: Pick<Measurement, 'witness' | 'isRepeated'> =
    model ?? state.divergence?.reference ?? {};
  return witness !== undefined && isRepeated !== true && blamesIslands({ settings, state });
}

/** Whether a second island has measured a model, or has since reproduced a result of the only one that did. */
export function isConfirmed(
  run: Pick<Transition, 'settings' | 'state'>,
  { witness, merges }: Pick<Measurement, 'witness' | 'merges'>,
): boolean {
  if (witness === undefined || !blamesIslands(run)) return true;
  return merges <= (islandOf(run.state.islands, witness)?.conduct?.confirmedMerges ?? -1);
}

/** Whether the last validation counts for the stop rules. One volunteer's word must not end a public run. */
export const mayStopRun = (tx: Transition): boolean =>
  tx.settings.open?.expectsOthers !== true || isConfirmed(tx, watchOf(tx).reference ?? { merges: 0 });

/** Whether a saved model's loss was measured by an island whose results have been withdrawn since. */
export const isRefuted = (model: ValidatedModel, refuted: ValidatedModel['refuted'] = []): boolean =>
  refuted.some(({ island, merges }) => model.witness === island && model.merges <= merges);

/** Whether a loss is clearly nearer to a training loss than another is. */
export const isNearer = (loss: number, than: number, trainingLoss: number | undefined): boolean =>
  trainingLoss !== undefined && AGREEMENT_FACTOR * ratioOf(loss, trainingLoss) < ratioOf(than, trainingLoss);

/** Whether an island's own training loss sides with another island's result, `other`, against its own. */
export function isFalse(tx: Transition, island: string, loss: number, other: number): boolean {
  const trainingLoss = trainingLossOf(tx.islandOf(island));
  // Back at the initial model, a training loss is that of a discarded one.
  if (trainingLoss === undefined || 2 * trainingLoss < other || runStepOf(tx.state) === 0) return false;
  return FALSE_FACTOR * loss < Math.min(other, trainingLoss) || loss > FALSE_FACTOR * Math.max(other, trainingLoss);
}

/** Stops believing an island, and suspends it if its result is clearly false. @param isOutvoted by two that agree */
export function contradict(tx: Transition, island: string, loss: number, other: number, isOutvoted: boolean): void {
  const isOut = isOutvoted && !tx.settings.open!.hasOwnValidation && ratioOf(loss, other) > OUTVOTED_FACTOR;
  if (isOut || isFalse(tx, island, loss, other)) suspendForResult(tx, island, loss, other);
  if (isTrusted(tx, island)) withdrawResults(tx, island);
  changeConduct(tx, island, { results: 'doubted' });
  if (watchOf(tx).inquiry?.accuser === island) changeWatch(tx, { inquiry: undefined });
}

export function suspendForResult(tx: Transition, island: string, loss: number, other: number): void {
  const reason = `its validation loss was ${lossText(loss)} where other islands measured ${lossText(other)}`;
  suspend(tx, island, 'validation', reason);
}

/** Forgets the models that only this island has measured. @param keepsFirst nothing contradicts the initial loss */
export function withdrawResults(tx: Transition, island: string, keepsFirst = false): void {
  const { first, best, confirmed, reference, refuted = [] } = watchOf(tx);
  const kept = <T extends Pick<ValidatedModel, 'witness'>>(model: T | undefined): T | undefined =>
    model?.witness === island ? undefined : model;
  if (![first, best, reference].some((model) => model?.witness === island)) return;
  const since = kept(best) ?? kept(confirmed);
  const steps = { fromStep: since === undefined ? 0 : since.runStep + 1, toStep: tx.state.fragments[0]!.runStep };
  changeWatch(tx, {
    ...{ first: keepsFirst ? first : kept(first), best: since, confirmed: kept(confirmed), reference: kept(reference) },
    refuted: [...refuted, { island, merges: tx.state.merges, ...steps }].slice(-MAX_REFUTED),
  });
  tx.update({ lowest: undefined });
  if (reference?.witness === island) tx.update({ lastLoss: null, lastAccuracy: null });
  if (!keepsFirst && first?.witness === island) tx.update({ firstLoss: null, firstAccuracy: null });
  changeConduct(tx, island, { isProven: false });
  reopenMerges(tx, island);
}
