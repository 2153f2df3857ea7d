import { reportedLoss } from '../../../exchange/protocol/messages.ts';
import { trainingIslands } from '../schedule/schedule.ts';
import type { Island, RunSettings, RunState } from '../state.ts';
import type { Transition } from '../transition.ts';
import { isPlausible, MAX_LOSS, TOLERANCE } from '../validation/evaluation-answers.ts';
import type { Evaluation, PartAnswer } from '../validation/evaluation-state.ts';
import { changeConduct, conductOf, validatesOwnData, watchOf } from './conduct.ts';
import { isDiscarded } from './rollback.ts';
import type { PartLosses, Score, ValidatedModel } from './state.ts';
import { hasRisenClearly, type Vote } from './verdict.ts';

/** Pairs each evaluator's result with its own earlier one on the same parts of the validation set. */

/** One evaluator's result. `parts` is null if its loss is not finite. */
export interface Measurement extends Pick<ValidatedModel, 'merges' | 'runStep' | 'accuracy'> {
  readonly parts: PartLosses | null;
  readonly trainingLoss?: number | undefined;
}

export interface PairedScore extends Vote {
  /** Whether `score` has an earlier result. Otherwise the evaluator abstains. */
  readonly isPaired: boolean;
  readonly parts: PartLosses | null;
}

/** A score that rests on a model that a rollback has discarded is void. */
export function scoreOf(state: RunState, { conduct }: Island): Score | undefined {
  const { score } = conduct ?? {};
  const isVoid = score !== undefined && [score.before, score.lowest].some(({ merges }) => isDiscarded(state, merges));
  return isVoid ? undefined : score;
}

/** The mean loss of some parts. In a mixture, each part has the validation weight of its source. */
function meanOf({ mixture }: RunSettings, losses: PartLosses, parts: readonly number[]): number {
  let [sum, total] = [0, 0];
  for (const part of parts) {
    const [lossSum, tokens] = losses[part]!;
    const weight = mixture === undefined ? tokens : mixture.sources[part % mixture.sources.length]!.validationWeight;
    sum += (weight * lossSum) / tokens;
    total += weight;
  }
  return total === 0 ? 0 : sum / total;
}

/** @returns undefined if the first result of an evaluator is not finite */
export function pairedWith(
  settings: RunSettings,
  island: string,
  earlier: Score | undefined,
  { merges, runStep, accuracy, parts, trainingLoss }: Measurement,
): PairedScore | undefined {
  if (parts === null) {
    const last = { merges, runStep, loss: MAX_LOSS, accuracy: null };
    return earlier && { island, score: { ...earlier, last, highest: last }, tokens: 1, isPaired: true, parts };
  }
  const measured = Object.keys(parts).map(Number);
  const common = measured.filter((part) => earlier?.before.parts[part] !== undefined);
  // Another number of examples means that the evaluator's data have changed.
  const known = common.every((part) => earlier!.before.parts[part]![1] === parts[part]![1]) ? earlier : undefined;
  const isPaired = known !== undefined && common.length > 0;
  // The change on the common parts carries the loss forward, whichever parts the evaluator is assigned.
  const loss = isPaired
    ? known.before.loss + meanOf(settings, parts, common) - meanOf(settings, known.before.parts, common)
    : meanOf(settings, parts, measured);
  const last = { merges, runStep, loss, accuracy };
  const {
    before = { merges, loss, parts },
    first = last,
    lowest = last,
    highest = last,
    training,
    missed,
  } = isPaired ? known : {};
  // A user's own loop may report its training loss on a larger scale, such as a sum over the batch.
  const scale =
    training?.scale ?? (settings.open?.hasOwnValidation ? Math.max(1, (trainingLoss ?? 0) / (loss || Infinity)) : 1);
  const latest = trainingLoss === undefined ? undefined : trainingLoss / scale;
  const atLowest = loss <= lowest.loss ? latest : training?.atLowest;
  const score = {
    ...{
      before,
      first,
      lowest: loss < lowest.loss ? last : lowest,
      highest: loss > highest.loss ? last : highest,
      last,
    },
    ...(missed && { missed }),
    training: latest === undefined ? training : { losses: [latest, training?.losses[0] ?? latest], atLowest, scale },
  };
  const tokens = common.reduce((sum, part) => sum + parts[part]![1], 0);
  const passedMerges = hasRisenClearly(score) ? known!.passedMerges : merges;
  return { island, score: { ...score, passedMerges }, tokens, isPaired, parts };
}

/** The score after the measured model has become the baseline. */
export const atBaseline = ({ score, parts }: PairedScore): Score =>
  parts === null ? score : { ...score, before: { merges: score.last.merges, loss: score.last.loss, parts } };

/**
 * A site that has missed the best model would credit a later one with all progress since its own last result, and outvote
 * the sites that can compare the two. While one of those trains, its comparison starts anew, like a new site's.
 */
function sinceBaseline(tx: Transition, paired: PairedScore | undefined): PairedScore | undefined {
  const { settings, state } = tx;
  const { merges = 0 } = watchOf(tx).best ?? {};
  if (paired === undefined || paired.score.before.merges >= merges) return paired;
  if (settings.keepsBest !== true || !validatesOwnData(settings)) return paired;
  const canCompare = trainingIslands(state).some((island) => scoreOf(state, island)?.before.merges === merges);
  return canCompare ? { ...paired, score: atBaseline(paired) } : paired;
}

/** An evaluator's loss for the baseline, on its own scale. */
export const baselineLossOf = ({ before, missed }: Score, best: ValidatedModel): number | undefined =>
  [before, missed].find((each) => each?.merges === best.merges)?.loss;

/** An evaluator that has missed the baseline continues the comparison where the others have left it. */
export function linkToBaseline(tx: Transition, island: string): void {
  const { best, excess } = watchOf(tx);
  if (tx.settings.keepsBest !== true || tx.settings.evaluation.hasReference || best === undefined) return;
  const score = scoreOf(tx.state, tx.islandOf(island));
  if (score === undefined || score.last.loss >= MAX_LOSS || baselineLossOf(score, best) !== undefined) return;
  const loss = score.last.loss - (excess?.loss ?? (tx.state.lastLoss ?? best.loss) - best.loss);
  changeConduct(tx, island, { score: { ...score, missed: { merges: best.merges, loss } } });
}

export const trainingLossOf = ({ progress }: Island): number | undefined =>
  (progress && reportedLoss(progress)) ?? undefined;

type IndexedAnswer = Pick<PartAnswer, 'island' | 'lossSum' | 'tokens' | 'correct'> & { readonly part: number };

function resultOf(answers: readonly IndexedAnswer[]): Pick<Measurement, 'parts' | 'accuracy'> {
  const sum = (of: (answer: PartAnswer) => number): number => answers.reduce((total, each) => total + of(each), 0);
  const hasAccuracy = answers.every(({ correct }) => correct !== null);
  return {
    parts: Object.fromEntries(answers.map(({ part, lossSum, tokens }) => [part, [lossSum, tokens]])),
    accuracy: hasAccuracy ? sum(({ correct }) => correct!) / sum(({ tokens }) => tokens) : null,
  };
}

/** Adds the answers of a validation to the islands' scores. */
export function recordScores(tx: Transition, evaluation: Evaluation): readonly PairedScore[] {
  const { merges, runStep, parts, overflowed = [] } = evaluation;
  const answers = parts.flatMap(({ answers }, index) => {
    // A federation's site answers with all its data, whichever part it is asked for.
    const part = tx.settings.evaluation.own === true ? 0 : index;
    return answers.flatMap((answer) => (answer.tokens > 0 ? { ...answer, part } : []));
  });
  const results = new Map(
    [...Map.groupBy(answers, ({ island }) => island)].map(([name, own]) => [name, resultOf(own)]),
  );
  for (const name of overflowed) results.set(name, { parts: null, accuracy: null });
  return [...results].flatMap(([name, result]) => {
    const island = tx.islandOf(name);
    const measurement = { merges, runStep, ...result, trainingLoss: runStep > 0 ? trainingLossOf(island) : undefined };
    const paired = sinceBaseline(tx, pairedWith(tx.settings, name, scoreOf(tx.state, island), measurement));
    changeConduct(tx, name, paired === undefined ? { overflowMerges: merges } : { score: paired.score });
    return paired ?? [];
  });
}

/** Adds the result that an island was asked for on arrival to its score. It is no vote. */
export function recordArrivalScore(tx: Transition, answer: IndexedAnswer): void {
  const island = tx.islandOf(answer.island);
  const { arrival } = conductOf(island);
  if (arrival === undefined) return;
  const result = isPlausible(answer) && answer.tokens > 0 && { ...arrival, ...resultOf([answer]) };
  const known = scoreOf(tx.state, island);
  // Another result for the same model means that the evaluator's data or code have changed.
  const change = known?.last.merges === arrival.merges ? answer.lossSum / answer.tokens / known.last.loss : 1;
  const earlier = Math.abs(change - 1) > TOLERANCE ? undefined : known;
  const paired = result && sinceBaseline(tx, pairedWith(tx.settings, island.name, earlier, result));
  changeConduct(tx, island.name, { arrival: undefined, ...(paired && { score: paired.score }) });
  if (paired) linkToBaseline(tx, island.name);
}
