import { MAX_SCORE } from '../../../exchange/privacy/secure-sum/scores.ts';
import type { BaseStorage } from '../../../exchange/protocol/base-storage.ts';
import type { Event } from '../events.ts';
import {
  HOST,
  judgeValidation,
  MAX_LISTED,
  masksScores,
  ranksModels,
  recordArrivalScore,
  saveCandidate,
  validatesOwnData,
} from '../faults/index.ts';
import { countTraining } from '../schedule/schedule.ts';
import type { Island, RunState } from '../state.ts';
import type { Transition } from '../transition.ts';
import {
  acceptedAnswer,
  initialEvaluators,
  isConfirmed,
  isPlausible,
  MAX_LOSS,
  MIN_ISLANDS,
  outliers,
} from './evaluation-answers.ts';
import {
  ARRIVAL,
  ask,
  evaluators,
  expireRequests,
  isLacking,
  isOpen,
  markSilent,
  metricsShape,
  recordLapse,
  setParts,
  withoutOvertaken,
} from './evaluation-requests.ts';
import type { Evaluation, EvaluationPart } from './evaluation-state.ts';
import { limitStartDelay, recordDuration, recordLateDuration } from './evaluation-timeouts.ts';
import { openedScores, withMaskedAnswer, withScoreSum } from './masked-scores.ts';
import { type MeasuredSite, withSiteResult } from './site-quality.ts';
import { siteTotalsOf } from './site-totals.ts';
import { combineSources, recheckSources } from './source-losses.ts';

/**
 * Starts a validation of the merged model. The held-out batches are split into parts and assigned to islands. An island
 * that missed a merge is sent it first; messages arrive in order, so all parts requested between two merges evaluate
 * the same model.
 *
 * No island can block the run: after a timeout another is asked, and if none answers, the evaluation is skipped. Late
 * results still count. `evaluation-answers.ts` cross-checks the results, and `evaluation-timeouts.ts` tells slow
 * islands from stuck ones.
 */
export function beginEvaluation(tx: Transition, label: Evaluation['label']): void {
  const { settings, state } = tx;
  // Federated analytics has no model to evaluate.
  if (settings.evaluation.parts === 0) return;
  const id = state.evaluations + 1;
  const runStep = Math.min(...state.fragments.flatMap((f) => (f.isMomentum ? [] : f.runStep)));
  const able = evaluators(tx).length;
  const { own = false } = settings.evaluation;
  const count = own ? Math.max(1, able) : settings.evaluation.parts;
  const part: EvaluationPart = { wanted: evaluatorsPerPart(tx, label, able), asked: [], answers: [], passed: [] };
  const parts = Array.from({ length: count }, () => part);
  const evaluation = { id, label, merges: state.merges, runStep, parts, untilMs: deadlineOf(tx), nextLookMs: 0 };
  tx.update({ evaluations: id, evaluation });
  advanceEvaluation(tx);
  saveCandidate(tx, evaluation);
}

function evaluatorsPerPart({ settings }: Transition, label: Evaluation['label'], able: number): number {
  const { evaluation, stop, mixture, open } = settings;
  if (evaluation.own === true || able <= 1) return 1;
  // The host cannot know whether the users' own loops have the same validation data.
  if (open?.hasOwnValidation === true) return Math.min(able, MAX_LISTED);
  const decides = stop.loss !== undefined || stop.patience !== undefined;
  const comparable = evaluation.parts / (mixture?.sources.length ?? 1);
  // In a public run, two islands must measure a loss that can stop the run, and the final one.
  if (open?.expectsOthers === true && (decides || label === 'after')) return 2;
  return ranksModels(settings) && comparable === 1 ? 2 : initialEvaluators(comparable, able, decides);
}

/** Whether the last validation counts for the stop rules. */
export const mayStopRun = ({ settings, state }: Transition): boolean =>
  settings.open?.expectsOthers !== true || state.lastValidation?.isCrossChecked === true;

/** Whether most evaluators have reported a loss that is not finite or too large, so that asking more is futile. */
export function hasOverflowed(tx: Transition, { parts, overflowed = [] }: Evaluation): boolean {
  if (overflowed.length === 0 || overflowed.length < Math.min(2, evaluators(tx).length)) return false;
  const asked = parts.flatMap((part) => [...[...part.asked, ...part.answers].map((a) => a.island), ...part.passed]);
  return 2 * overflowed.length > new Set(asked).size;
}

/** Minimum time without any answer after which an evaluation is abandoned, in heartbeat timeouts. */
const MIN_HEARTBEAT_TIMEOUTS = 8;
const deadlineOf = ({ nowMs, settings }: Transition): number =>
  nowMs + Math.max(settings.gatherMs, MIN_HEARTBEAT_TIMEOUTS * settings.leaseMs);

const NO_EVALUATOR =
  "no connected island can evaluate the model: all joined with --no-evaluate, have no validation data, or the run's data are private and stay on the host's disk";

const NO_SCORES = 'the sites send no scores, which differential privacy would not cover';
const NO_SCORED_TOKENS =
  'the validation data have no tokens to score: the prompts, or the text before the answers, fill the whole context';

/** Advances the evaluation as far as possible. For most events this returns in O(1). */
export function advanceEvaluation(tx: Transition): void {
  const before = tx.state.evaluation;
  if (before === null || tx.nowMs < before.nextLookMs) return;
  if (hasOverflowed(tx, before)) return giveUpOverflowed(tx, before);
  if (tx.nowMs >= before.untilMs) {
    if (!awaitsInitialLoss(tx, before)) return giveUp(tx, before, 'no island answered in time');
    tx.update({ evaluation: { ...before, untilMs: deadlineOf(tx) } });
  }
  expireRequests(tx);
  // While every part of the validation set is assigned, skip listing the evaluators, which is O(islands).
  if (isUnderWay(tx.state.evaluation!)) return scheduleCheck(tx);
  const able = evaluators(tx);
  if (before.isPast === true) return concludePast(tx, able.length);
  if (masksScores(tx.settings)) return advanceMasked(tx, able);
  if (able.length === 0 && countTraining(tx.state) > 0) return giveUp(tx, before, NO_EVALUATOR);
  ask(tx, able);
  const { parts } = tx.state.evaluation!;
  if (parts.some(isOpen)) return scheduleCheck(tx);
  const doubted = withRechecks(tx, parts, able.length);
  if (doubted.every((part, i) => part.wanted === parts[i]!.wanted)) return conclude(tx);
  setParts(tx, doubted);
  ask(tx, able);
  if (tx.state.evaluation!.parts.some(isOpen)) return scheduleCheck(tx);
  // No other island is available to cross-check the validation result.
  conclude(tx);
}

/** Only the sites of the first request can answer, so a validation that one of them misses has no result. */
function advanceMasked(tx: Transition, able: readonly Island[]): void {
  const evaluation = tx.state.evaluation!;
  if (evaluation.masked !== undefined) return concludeMasked(tx, evaluation);
  if (countTraining(tx.state) === 0) return scheduleCheck(tx);
  const planned = withScoreSum(tx, evaluation, able);
  if (planned === undefined) return giveUp(tx, evaluation, 'too few sites validate to mask their scores');
  tx.update({ evaluation: planned });
  const summed = new Set(planned.masked!.sum.sites.map(({ island }) => island));
  ask(
    tx,
    able.filter(({ name }) => summed.has(name)),
  );
  scheduleCheck(tx);
}

function concludeMasked(tx: Transition, evaluation: Evaluation): void {
  const pooled = openedScores(tx, evaluation);
  if (pooled === undefined) return giveUp(tx, evaluation, 'the masked scores of a site are missing');
  const { lossSum, tokens, correct = null, metrics, examples, sites } = pooled;
  if (tokens === 0) return giveUp(tx, evaluation, NO_SCORES);
  if (lossSum >= MAX_SCORE) return giveUpOverflowed(tx, evaluation);
  const answers = [{ island: HOST, lossSum, tokens, correct }];
  tx.update({ evaluation: { ...evaluation, parts: [{ wanted: 1, asked: [], answers, passed: [] }] } });
  if (metrics !== undefined) tx.update({ siteTotals: { merges: evaluation.merges, totals: metrics, examples, sites } });
  conclude(tx);
}

function giveUpOverflowed(tx: Transition, evaluation: Evaluation): void {
  giveUp(tx, evaluation, `the loss is not finite or above ${MAX_LOSS}`);
  // The last loss describes earlier weights, and must not become the run's result.
  if (tx.settings.divergence === undefined || evaluation.label === 'after')
    tx.update({ lastLoss: null, lastAccuracy: null });
  judgeValidation(tx, evaluation, null);
}

/** A public run needs its initial loss, and gains nothing by starting with islands that still validate or hang. */
const awaitsInitialLoss = ({ settings }: Transition, { label, parts }: Evaluation): boolean =>
  label === 'before' && settings.open?.expectsOthers === true && parts.some(({ asked }) => asked.length > 0);

/**
 * Handles a merge during an evaluation. Requests already sent still evaluate the previous model, as messages keep their
 * order, but no new request can. They must be allowed to finish: with streamed fragments, no gap between merges may be
 * long enough.
 */
export function overtakeEvaluation(tx: Transition): void {
  const { evaluation } = tx.state;
  if (evaluation !== null) tx.update({ evaluation: isUnderWay(evaluation) ? { ...evaluation, isPast: true } : null });
}

/** Finishes an evaluation that a merge has overtaken, or drops it if results are missing. */
function concludePast(tx: Transition, islands: number): void {
  const { parts, masked } = tx.state.evaluation!;
  if (masked !== undefined) return concludeMasked(tx, tx.state.evaluation!);
  const isWhole =
    !parts.some(isOpen) && withRechecks(tx, parts, islands).every((part, i) => part.wanted === parts[i]!.wanted);
  // No island can evaluate another's private data, so a partial result is accepted.
  const isGood = isWhole || (validatesOwnData(tx.settings) && parts.some(({ answers }) => answers.length > 0));
  if (isGood) conclude(tx);
  else tx.update({ evaluation: null });
}

/** Requests second opinions, except on private data. */
const withRechecks = (tx: Transition, parts: readonly EvaluationPart[], islands: number): readonly EvaluationPart[] =>
  validatesOwnData(tx.settings) ? parts : recheckSources(tx.settings.mixture, parts, islands, tokensKnown(tx));

/** Whether every part is assigned and some results are pending. */
const isUnderWay = ({ parts }: Evaluation): boolean => parts.some(isOpen) && !parts.some(isLacking);

export function wakeEvaluation(tx: Transition): void {
  const { evaluation } = tx.state;
  if (evaluation !== null && evaluation.nextLookMs > 0) tx.update({ evaluation: { ...evaluation, nextLookMs: 0 } });
}

function scheduleCheck(tx: Transition): void {
  const evaluation = tx.state.evaluation!;
  const deadlines = evaluation.parts.flatMap(({ asked }) => asked.map(({ untilMs }) => untilMs));
  tx.update({ evaluation: { ...evaluation, nextLookMs: Math.min(evaluation.untilMs, ...deadlines) } });
}

/** Cancels the requests of an island that left, so that others are asked. It may be asked again if it returns. */
export function releaseEvaluation(tx: Transition, island: string): void {
  const { evaluation } = tx.state;
  if (evaluation === null) return;
  const concerns = ({ asked }: EvaluationPart): boolean => asked.some((request) => request.island === island);
  if (!evaluation.parts.some(concerns)) return;
  setParts(
    tx,
    evaluation.parts.map((part) =>
      concerns(part) ? { ...part, asked: part.asked.filter((request) => request.island !== island) } : part,
    ),
  );
  wakeEvaluation(tx);
}

/** Accepts one result per part from each island that was asked for it. */
export function answerEvaluation(tx: Transition, event: Event & { readonly kind: 'evaluated' }): void {
  if (event.evaluation === ARRIVAL) return recordArrivalScore(tx, { ...event, correct: event.correct ?? null });
  recordLateDuration(tx, event);
  const { evaluation } = tx.state;
  const part = evaluation?.parts[event.part];
  if (evaluation === null || part === undefined || evaluation.id !== event.evaluation) return;
  const { island, lossSum, tokens, correct = null, base } = event;
  const request = part.asked.find((asked) => asked.island === island);
  const wasAsked = request !== undefined || part.passed.includes(island);
  if (!wasAsked || part.answers.some((answer) => answer.island === island)) return;
  const asked = part.asked.filter((other) => other !== request);
  if (evaluation.masked !== undefined && event.masked !== undefined) {
    const answered = { ...part, asked, answers: [{ island, lossSum: 0, tokens: 0, correct: null }] };
    const [parts, masked] = [
      evaluation.parts.with(event.part, answered),
      withMaskedAnswer(evaluation.masked, event.masked),
    ];
    tx.update({ evaluation: { ...evaluation, parts, masked, untilMs: deadlineOf(tx) } });
    return wakeEvaluation(tx);
  }
  if (evaluation.masked !== undefined) return giveUp(tx, evaluation, 'a site could not mask its scores');
  const metrics = metricsShape(tx, evaluation) && event.metrics;
  const answer = { island, lossSum, tokens, correct, ...(metrics && { metrics }), ...(base && { base }) };
  if (isPlausible(answer)) {
    if (request !== undefined) recordDuration(tx, request, answer);
    const answered = { ...part, asked, answers: [...part.answers, answer] };
    const isOpenStart = evaluation.label === 'before' && tx.settings.open !== undefined;
    const parts = evaluation.parts.with(event.part, isOpenStart ? withoutOvertaken(answered, request) : answered);
    tx.update({ evaluation: { ...evaluation, parts, untilMs: deadlineOf(tx) } });
    if (isOpenStart) limitStartDelay(tx, evaluation);
  } else {
    setParts(tx, evaluation.parts.with(event.part, { ...part, asked, passed: [...part.passed, island] }));
    recordLapse(tx, island, `a loss of ${lossSum} over ${tokens} tokens is impossible`);
    const { divergence, skipsOverflow = false } = tx.settings;
    if ((divergence !== undefined || skipsOverflow) && lossSum > MAX_LOSS * tokens) {
      const overflowed = [...new Set([...(evaluation.overflowed ?? []), island])];
      tx.update({ evaluation: { ...tx.state.evaluation!, overflowed } });
    }
    if (
      tx.settings.evaluation.own === true &&
      lossSum < MAX_SCORE &&
      isPlausible({ ...answer, lossSum: 0 }) &&
      tokens > 0
    )
      tx.update({ evaluation: { ...tx.state.evaluation!, outsized: [...(evaluation.outsized ?? []), answer] } });
  }
  wakeEvaluation(tx);
}

/** The token count of each part in the previous evaluation. */
const tokensKnown = ({ state, settings }: Transition): readonly number[] =>
  state.partTokens.length === settings.evaluation.parts ? state.partTokens : [];

function conclude(tx: Transition): void {
  const evaluation = tx.state.evaluation!;
  markSilent(tx, evaluation);
  const { label, runStep, merges } = evaluation;
  const { parts: all, isBySite } = partsBySite(tx, evaluation);
  // With private data, a part has no result if the island that holds the data has left.
  const parts = all.filter(({ answers }) => answers.length > 0);
  const result = combineSources(tx.settings.mixture, all, isBySite);
  if (result === undefined) return giveUp(tx, evaluation, tx.settings.evaluation.own ? NO_SCORES : NO_SCORED_TOKENS);
  const { loss, tokens, accuracy, robustLoss, limited, sourceLosses } = result;
  const apart = new Set(validatesOwnData(tx.settings) ? [] : parts.flatMap(outliers).map(({ island }) => island));
  for (const island of apart) recordLapse(tx, island, 'its result differs from that of other islands');
  if (tx.settings.open !== undefined) {
    const names = new Set(
      evaluation.masked?.sum.sites.map(({ island }) => island) ??
        parts.flatMap(({ answers }) => answers.flatMap((each) => (each.tokens > 0 ? each.island : []))),
    );
    const isCrossChecked = parts.every((part) => isConfirmed(part) || part.answers.length >= MIN_ISLANDS);
    tx.update({ lastValidation: { evaluators: [...names].slice(0, MAX_LISTED), isCrossChecked } });
  }
  // The mean over other sites cannot be compared with the lowest so far, so early stopping counts anew.
  const { partTokens } = tx.state;
  const hasOtherSites =
    (validatesOwnData(tx.settings) && parts.length < partTokens.length) ||
    (isBySite && partTokens.reduce((sum, count) => sum + count, 0) < tokens);
  tx.update({
    evaluation: null,
    partTokens: parts.map((part) => acceptedAnswer(part).tokens),
    lastLoss: loss,
    lastRobustLoss: robustLoss,
    lastLimited: limited ?? null,
    lastAccuracy: accuracy,
    lastLossMerges: merges,
    ...(sourceLosses && { lastSourceLosses: sourceLosses }),
    // The extra validation of an interrupted run does not count for early stopping: a resumed run ends at the same merge.
    ...(tx.state.checkpoint?.thenStop === true || !mayStopRun(tx)
      ? {}
      : { lowest: lowestAfter(hasOtherSites ? undefined : tx.state.lowest, robustLoss, parts) }),
    ...(label === 'before' && sourceLosses && { firstSourceLosses: sourceLosses }),
    ...(label === 'before' ? { firstLoss: loss, firstAccuracy: accuracy } : {}),
  });
  const shape = metricsShape(tx, evaluation);
  const isMasked = evaluation.masked !== undefined;
  if (shape !== undefined && !isMasked) tx.update({ siteTotals: siteTotalsOf(parts, shape, merges) });
  const sites = isMasked ? [] : recordSiteResults(tx, parts, label, isBySite);
  tx.record({
    kind: 'evaluation',
    label,
    runStep,
    loss,
    tokens,
    ...(accuracy === null ? {} : { accuracy }),
    ...(limited === undefined ? {} : { limited }),
    ...(sourceLosses && { sourceLosses }),
    ...basesOf(parts),
    ...(sites.length === 0 ? {} : { sites }),
  });
  judgeValidation(tx, evaluation, { loss, accuracy, ...(sourceLosses && { sourceLosses }) });
}

/**
 * The loss of sites is the mean over all their examples. Own loops count as sites if the run weights them like sites, or
 * if their validation sets differ in size. Otherwise their median counts.
 */
function partsBySite(
  { settings }: Transition,
  { parts, outsized = [] }: Evaluation,
): Pick<Evaluation, 'parts'> & { readonly isBySite: boolean } {
  const more = outsized.map((answer) => ({ ...parts[0]!, answers: [answer] }));
  if (settings.open?.hasOwnValidation !== true)
    return { parts: [...parts, ...more], isBySite: settings.evaluation.own === true };
  const { answers } = parts[0]!;
  const isBySite =
    settings.outer.weightByExamples === true || answers.some(({ tokens }) => tokens !== answers[0]!.tokens);
  return { parts: isBySite ? answers.map((answer) => ({ ...parts[0]!, answers: [answer] })) : parts, isBySite };
}

/** Further formats would add nothing: two already mean that no single model was validated. */
const MAX_BASES = 4;

function basesOf(parts: readonly EvaluationPart[]): { readonly bases?: readonly BaseStorage[] } {
  const bases = parts.map(acceptedAnswer).flatMap(({ tokens, base }) => (tokens === 0 ? [] : [base]));
  if (!bases.every((base) => base !== undefined)) return {};
  return { bases: [...new Map(bases.map((base) => [JSON.stringify(base), base])).values()].slice(0, MAX_BASES) };
}

/** Quantizing the base shifts the loss by more than late training does, so other formats start a new comparison. */
function lowestAfter(
  lowest: RunState['lowest'],
  loss: number,
  parts: readonly EvaluationPart[],
): NonNullable<RunState['lowest']> {
  const formats = parts
    .flatMap((part) => acceptedAnswer(part).base?.format ?? [])
    .toSorted()
    .join();
  return lowest === undefined || loss < lowest.loss || (lowest.formats ?? formats) !== formats
    ? { loss, validations: 0, ...(formats !== '' && { formats }) }
    : { ...lowest, validations: lowest.validations + 1 };
}

function giveUp(tx: Transition, evaluation: Evaluation, reason: string): void {
  const { label, runStep } = evaluation;
  markSilent(tx, evaluation);
  tx.update({ evaluation: null });
  tx.record({ kind: 'evaluation-given-up', label, runStep, reason });
}

/**
 * Stores each federation site's validation result. Nothing is reported under differential privacy: a site's loss leaks
 * information that ε does not cover.
 *
 * @returns the results for the evaluation record; empty if the data is shared or differentially private
 */
export function recordSiteResults(
  tx: Transition,
  parts: readonly EvaluationPart[],
  label: Evaluation['label'],
  isBySite: boolean = tx.settings.evaluation.own === true,
): readonly MeasuredSite[] {
  if (!isBySite || tx.settings.outer.differentialPrivacy !== undefined) return [];
  const sites = parts
    .flatMap(({ answers }) => answers)
    .filter(({ tokens }) => tokens > 0)
    .map(({ island, lossSum, tokens, correct }) => ({
      island,
      loss: lossSum / tokens,
      examples: tokens,
      accuracy: correct === null ? null : correct / tokens,
    }));
  for (const site of sites)
    tx.island(site.island, { measured: withSiteResult(tx.islandOf(site.island).measured, site, label) });
  return sites;
}
