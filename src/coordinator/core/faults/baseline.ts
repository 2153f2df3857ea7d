import { allIslands } from '../membership/roster.ts';
import { trainingIslands } from '../schedule/schedule.ts';
import { lowerMedian } from '../schedule/timing.ts';
import { runStepOf } from '../state.ts';
import type { Transition } from '../transition.ts';
import { MAX_LOSS } from '../validation/evaluation-answers.ts';
import type { Evaluation } from '../validation/evaluation-state.ts';
import {
  blamesIslands,
  changeConduct,
  changeWatch,
  isProven,
  masksScores,
  mergedSince,
  namesOf,
  type Run,
  ranksModels,
  validatesOwnData,
  watchOf,
} from './conduct.ts';
import { advanceIsolation, MAX_LISTED } from './isolation.ts';
import { declareSpike, isRecovering, rollbacksToBaseline } from './recovery.ts';
import { isDiscarded, trainingProgressOf } from './rollback.ts';
import {
  atBaseline,
  baselineLossOf,
  linkToBaseline,
  type PairedScore,
  pairedWith,
  recordScores,
  scoreOf,
  trainingLossOf,
} from './scores.ts';
import type { FaultEvent, HostValidation, ValidatedModel } from './state.ts';
import { type Ballot, hasRisen, hasRisenClearly, spikeAfter, type Vote, verdictOf } from './verdict.ts';

/** Acts on each validation's verdict: a better model becomes the baseline, and a lasting spike is undone. */

/** The name of the host's vote, on its own data or on the sites' masked scores. Island names are not empty. */
export const HOST = '';

type Result = Pick<ValidatedModel, 'loss' | 'accuracy' | 'sourceLosses'>;

/** Saves the weights whose validation begins, because a merge may replace them before the result is known. */
export function saveCandidate(tx: Transition, { merges, runStep, label }: Evaluation): void {
  const { divergence, keepsBest, outer, evaluation } = tx.settings;
  const interval = keepsBest === true ? 1 : divergence && divergence.saveEveryMerges * outer.fragments;
  if (interval === undefined || (tx.state.evaluation === null && evaluation.hasReference !== true)) return;
  if (merges - (watchOf(tx).savedMerges ?? 0) >= interval) {
    changeWatch(tx, { savedMerges: merges });
    const progress = divergence?.maxRollbacks === undefined ? {} : { progress: trainingProgressOf(tx.state) };
    tx.effect({ kind: 'save-candidate', merges, ...progress });
  }
  if (evaluation.hasReference) tx.effect({ kind: 'validate-on-host', merges, runStep, isFinal: label === 'after' });
}

/** The extra validation of an interrupted run does not count: a resumed run ends at the same merge. */
const isJudged = ({ settings, state }: Run): boolean =>
  ranksModels(settings) && state.checkpoint?.thenStop !== true && !isRecovering(settings, state);

/** Judges a completed validation. @param result null if the loss is not finite */
export function judgeValidation(tx: Transition, evaluation: Evaluation, result: Result | null): void {
  if (!isJudged(tx)) return;
  const { merges, runStep, label, masked, parts } = evaluation;
  const scores = masked === undefined ? recordScores(tx, evaluation) : undefined;
  if (tx.settings.evaluation.hasReference === true) return;
  const at = { merges, runStep, isFinal: label === 'after' };
  judge(tx, at, result, scores ?? hostVote(tx, at, result, parts[0]!.answers[0]!.tokens));
}

/** On a reference validation set, the host's vote is the only one. */
export function judgeHostValidation(tx: Transition, event: FaultEvent & { readonly kind: 'host-validated' }): void {
  const { loss, accuracy } = event;
  if (!isJudged(tx)) return;
  const result = loss === null || loss > MAX_LOSS ? null : { loss, accuracy };
  judge(tx, event, result, hostVote(tx, event, result, 1));
}

/** @param examples another number than before starts the comparison anew */
function hostVote(tx: Transition, { merges, runStep }: HostValidation, result: Result | null, examples: number) {
  const losses = trainingIslands(tx.state).flatMap((island) => trainingLossOf(island) ?? []);
  const paired = pairedWith(tx.settings, HOST, watchOf(tx).hostScore, {
    ...{ merges, runStep, accuracy: result?.accuracy ?? null },
    parts: result && { 0: [result.loss * examples, examples] },
    trainingLoss: losses.length === 0 ? undefined : lowerMedian(losses),
  });
  changeWatch(tx, { hostScore: paired?.score });
  return paired === undefined ? [] : [paired];
}

const sinceOf = (votes: readonly Vote[]): number => Math.min(...votes.map(({ score }) => score.lowest.merges));

const isOwnData = ({ settings }: Run): boolean => validatesOwnData(settings) && !settings.evaluation.hasReference;

function ballotOf(run: Run, votes: readonly Vote[], evaluators: number): Ballot {
  const { settings, state } = run;
  const { isNoisy = false, isStrict = false, firstEpochSteps = -1 } = settings.divergence ?? {};
  const hasRise = votes.some(({ score }) => hasRisenClearly(score));
  const contributors = () => (masksScores(settings) ? [HOST] : namesOf(mergedSince(state, sinceOf(votes))));
  return {
    ...{ votes, evaluators },
    contributors: !isOwnData(run) ? undefined : hasRise ? contributors() : [],
    run: {
      ...{ isNoisy, isStrict, isFirstEpoch: runStepOf(state) <= firstEpochSteps },
      initial: { loss: state.firstLoss, accuracy: state.firstAccuracy },
    },
  };
}

function judge(tx: Transition, at: HostValidation, result: Result | null, scores: readonly PairedScore[]): void {
  const { merges, runStep, isFinal } = at;
  const votes = scores.filter(({ isPaired }) => isPaired);
  const verdict = verdictOf(ballotOf(tx, votes, scores.length));
  const { best, savedMerges, high } = watchOf(tx);
  if (result !== null && verdict !== 'spike' && (savedMerges === merges || merges === 0)) {
    const evaluators = scores.flatMap(({ island }) => (island === HOST ? [] : island)).slice(0, MAX_LISTED);
    const model = { merges, runStep, ...result, evaluators };
    const excess = best && tx.settings.keepsBest === true ? excessOf(model, best, votes) : undefined;
    if (excess !== undefined) changeWatch(tx, { excess: { merges, loss: excess } });
    if (best === undefined || replaces(tx, (excess ?? model.loss - best.loss) < 0, best, votes, verdict === 'better'))
      advance(tx, model, scores);
    for (const { island } of scores) linkToBaseline(tx, island);
  }
  const { best: model, fallback = null } = watchOf(tx);
  if (savedMerges === merges && model !== undefined) tx.effect({ kind: 'rank-candidate', model, fallback });
  if (tx.settings.divergence === undefined || (result === null && verdict !== 'spike')) return;
  if (verdict !== 'spike') {
    changeWatch(tx, { high: undefined, failedIslands: undefined, diverged: undefined });
    const group = new Set(watchOf(tx).isolation?.group);
    // A site's loss rises while others train without it.
    const judges = isOwnData(tx) ? votes.filter(({ island }) => group.has(island)) : votes;
    return advanceIsolation(tx, at, 2 * judges.filter(({ score }) => hasRisenClearly(score)).length < judges.length);
  }
  const reporters = votes.filter(({ score }) => hasRisenClearly(score));
  const loss = lowerMedian(reporters.map(({ score }) => score.last.loss));
  const spike = isFinal ? undefined : spikeAfter(high, runStep, loss, tx.settings.divergence.isStrict === true);
  if (spike !== undefined) return changeWatch(tx, { high: spike });
  const islands = reporters.flatMap(({ island }) => (island === HOST ? [] : island));
  const passed = Math.min(...reporters.map(({ score }) => score.passedMerges));
  declareSpike(tx, { runStep, loss: result?.loss ?? null }, { lowest: sinceOf(reporters), passed }, islands);
}

/**
 * The amount by which a model's loss exceeds the baseline's. Islands may hold differently quantized bases, so each
 * evaluator's own change counts, unless the same islands have measured both models or the rise is clear.
 *
 * @returns undefined if no evaluator can compare the two
 */
function excessOf(model: ValidatedModel, best: ValidatedModel, votes: readonly Vote[]): number | undefined {
  const [panel, earlier] = [model.evaluators ?? [], best.evaluators ?? []];
  const isSamePanel = panel.length === earlier.length && panel.every((name) => earlier.includes(name));
  if (isSamePanel || hasRisenClearly({ last: model, lowest: best })) return model.loss - best.loss;
  let [sum, total] = [0, 0];
  for (const { score, tokens } of votes) {
    const baseline = baselineLossOf(score, best);
    if (baseline === undefined) continue;
    sum += tokens * (score.last.loss - baseline);
    total += tokens;
  }
  return total === 0 ? undefined : sum / total;
}

function replaces(
  tx: Transition,
  isLower: boolean,
  best: ValidatedModel,
  votes: readonly Vote[],
  isBetter: boolean,
): boolean {
  const { keepsBest = false, divergence } = tx.settings;
  // With `checkpoints.keepBest`, only trained models compete: the user already has the initial one.
  if (keepsBest && best.merges === 0) return true;
  // A run that overfits has no better model, and would lose all training since its baseline at each rollback.
  const isStuck = !keepsBest && rollbacksToBaseline(tx) > Math.max(1, divergence?.maxRollbacks ?? 0);
  if (isStuck && blamesIslands(tx) && mergedSince(tx.state, best.merges).every((each) => isProven(tx, each)))
    return true;
  // New evaluators of own loops that are no federation most likely have the validation data of the earlier ones.
  const isNewPanel = votes.every(({ score }) => score.before.merges > best.merges);
  const isFederation = tx.settings.evaluation.own === true || tx.settings.outer.weightByExamples === true;
  if (isOwnData(tx) && (isFederation || !keepsBest || !isNewPanel)) return isBetter;
  // On common data, the lower loss wins, unless the votes contradict it.
  return isLower
    ? isBetter || !votes.some(({ score }) => hasRisen(score))
    : isBetter && !keepsBest && blamesIslands(tx);
}

function advance(tx: Transition, model: ValidatedModel, scores: readonly PairedScore[]): void {
  changeWatch(tx, {
    best: model,
    ...(tx.settings.keepsBest && { excess: { merges: model.merges, loss: 0 } }),
    fallback: blamesIslands(tx) ? fallbackAfter(tx, scores) : unbeatenInitial(tx, model),
  });
  for (const each of scores)
    if (each.island === HOST) changeWatch(tx, { hostScore: atBaseline(each) });
    else changeConduct(tx, each.island, { score: atBaseline(each) });
}

/** With `checkpoints.keepBest`, the baseline can be worse than the initial model, which a diverged run then returns to. */
function unbeatenInitial(tx: Transition, model: ValidatedModel): ValidatedModel | undefined {
  const { best, fallback } = watchOf(tx);
  return [best, fallback].find((each) => each?.merges === 0 && each.loss < model.loss);
}

/** One new evaluator may be wrong, and so may a split vote. The model that the others accepted is then kept too. */
function fallbackAfter(tx: Transition, scores: readonly PairedScore[]): ValidatedModel | undefined {
  const { best, fallback } = watchOf(tx);
  const [only, other] = scores;
  if (best === undefined || only === undefined || only.island === HOST) return undefined;
  if (scores.some(({ score }) => hasRisen(score))) return fallback ?? best;
  if (other !== undefined) return undefined;
  if (best.evaluators?.length === 1 && best.evaluators[0] === only.island) return fallback;
  // An evaluator that has measured an earlier model has checked the training since.
  return only.score.before.merges < best.merges ? best : (fallback ?? best);
}

/** The latest result of each island, if it is for a model that the run has kept. */
export function lastVotes({ state }: Run): readonly Vote[] {
  return allIslands(state.islands).flatMap((island) => {
    const score = scoreOf(state, island);
    return score === undefined || isDiscarded(state, score.last.merges)
      ? []
      : { island: island.name, score, tokens: 1 };
  });
}

/** Whether all evaluators of the last model, and at least two, find it clearly worse than the baseline. */
export function endsWorse(run: Run): boolean {
  const { best } = watchOf(run);
  const votes = lastVotes(run).filter(({ score }) => score.last.merges === run.state.merges);
  const isWorse = ({ score }: Vote): boolean =>
    score.before.merges === best?.merges && hasRisenClearly({ ...score, lowest: { ...score.lowest, ...score.before } });
  if (!blamesIslands(run) || run.settings.evaluation.hasReference || votes.length < 2 || !votes.every(isWorse))
    return false;
  return run.settings.divergence !== undefined && verdictOf(ballotOf(run, votes, votes.length)) === 'worse';
}
