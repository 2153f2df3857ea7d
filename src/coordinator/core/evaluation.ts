import type { BaseStorage } from '../../protocol/base-storage.ts';
import { confirmValidation, mayStopRun, withSecondOpinions } from './confirmation.ts';
import { hasOverflowed, judgeValidation, ranksModels, saveCandidate } from './divergence.ts';
import { acceptedAnswer, initialEvaluators, isPlausible, MAX_LOSS, outliers } from './evaluation-answers.ts';
import type { Evaluation, EvaluationPart, EvaluationRequest, TimedOutRequest } from './evaluation-state.ts';
import { recordDuration, recordLateDuration, requestExtender, requestOf } from './evaluation-timeouts.ts';
import type { Event } from './events.ts';
import { canValidate } from './final-model.ts';
import { isUntried, markNewcomer } from './newcomers.ts';
import { advanceProbation, mustWait } from './probation.ts';
import { isRestored } from './rollback.ts';
import { validationPanel } from './sampling.ts';
import { countTraining, trainingIslands } from './schedule.ts';
import { type MeasuredSite, withSiteResult } from './site-quality.ts';
import { siteTotalsOf } from './site-totals.ts';
import { combineSources, recheckSources } from './source-losses.ts';
import type { Island, RunState } from './state.ts';
import { blamesIslands, changeWatch, conductOf, watchOf } from './suspension.ts';
import type { Transition } from './transition.ts';

/**
 * Starts a validation of the merged model. The held-out batches are split into parts and assigned to islands. An island
 * that missed a merge is sent it first; messages arrive in order, so all parts requested between two merges evaluate
 * the same model.
 *
 * No island can block the run: after a timeout another is asked, and if none answers, the evaluation is skipped. Late
 * results still count. `evaluation-answers.ts` cross-checks the results, and `evaluation-timeouts.ts` tells slow
 * islands from stuck ones.
 */
export function beginEvaluation(tx: Transition, label: Evaluation['label'], isExtra = false): void {
  const { settings, state } = tx;
  // Federated analytics has no model to evaluate.
  if (settings.evaluation.parts === 0) return;
  if (!isExtra) advanceProbation(tx);
  const id = state.evaluations + 1;
  const runStep = Math.min(...state.fragments.flatMap((f) => (f.isMomentum ? [] : f.runStep)));
  const able = evaluators(tx).length;
  const { own = false } = settings.evaluation;
  const count = own ? Math.max(1, able) : settings.evaluation.parts;
  const decides = settings.stop.loss !== undefined || settings.stop.patience !== undefined;
  // Divergence and the best model are judged on the results of at least two islands.
  const comparable = count / (settings.mixture?.sources.length ?? 1);
  const needsSecond = ranksModels(settings) && comparable === 1 && able > 1;
  const wanted = own ? 1 : needsSecond ? 2 : initialEvaluators(comparable, able, decides);
  const part: EvaluationPart = { wanted, asked: [], answers: [], passed: [] };
  tx.update({
    evaluations: id,
    evaluation: {
      id,
      label,
      merges: state.merges,
      runStep,
      parts: Array.from({ length: count }, () => part),
      untilMs: deadlineOf(tx),
      nextLookMs: 0,
      ...(isExtra && { isExtra }),
    },
  });
  advanceEvaluation(tx);
  saveCandidate(tx);
}

/**
 * Validates the model as an island takes over an open run alone. The result is compared with the previous island's, the
 * weights are saved, and a later rise of the loss has only one suspect. Also validates a restored model that only one
 * island had measured, so that nobody is blamed for its faults.
 */
export function validateOnTakeover(tx: Transition): void {
  const { evaluation, islands, stopRequested } = tx.state;
  const { loneIsland, reference, unvalidated } = watchOf(tx);
  const isUnchecked = isRestored(tx.state) && reference?.witness !== undefined && loneIsland === undefined;
  const isDue = islands.training.size === 1 || (isUnchecked && islands.training.size > 1);
  if (!isDue || evaluation !== null || stopRequested || !blamesIslands(tx)) return;
  if (tx.settings.divergence === undefined || tx.settings.evaluation.own === true) return;
  const [island] = trainingIslands(tx.state);
  if (island!.name === loneIsland || !island!.evaluates) return;
  changeWatch(tx, { loneIsland: island!.name });
  const isKnown = conductOf(island!).results !== undefined && (reference?.witness ?? island!.name) === island!.name;
  if (!isKnown || isRestored(tx.state) || (unvalidated?.size ?? 0) > 0) beginEvaluation(tx, 'during', true);
}

/** Minimum time without any answer after which an evaluation is abandoned, in heartbeat timeouts. */
const MIN_HEARTBEAT_TIMEOUTS = 8;
const deadlineOf = ({ nowMs, settings }: Transition): number =>
  nowMs + Math.max(settings.gatherMs, MIN_HEARTBEAT_TIMEOUTS * settings.leaseMs);

const NO_EVALUATOR =
  "no connected island can evaluate the model: all joined with --no-evaluate, have no validation data, or the run's data are private and stay on the host's disk";

const NO_SCORED_TOKENS =
  'the validation data have no tokens to score: the prompts, or the text before the answers, fill the whole context';

/** The islands that can evaluate. Those that are untried, on probation or downloading a merge are the last choice. */
function evaluators(tx: Transition): readonly Island[] {
  const all = trainingIslands(tx.state);
  // A final validation that did not count is repeated without the islands that were contradicted.
  const isRepeated = tx.state.phase === 'concluding' && watchOf(tx).unconfirmed !== undefined && all.some(canValidate);
  const able = all.filter(isRepeated ? canValidate : ({ evaluates }) => evaluates);
  // A result that lacks a second opinion needs every island.
  const needsAll = tx.state.phase === 'concluding' || watchOf(tx).unconfirmed !== undefined;
  const waits = needsAll ? () => false : mustWait(tx);
  const prompt = able.filter((island) => island.downlink?.is !== 'receiving' && !isUntried(island) && !waits(island));
  return validationPanel(tx, prompt.length === 0 || tx.settings.evaluation.own === true ? able : prompt);
}

/** Advances the evaluation as far as possible. For most events this returns in O(1). */
export function advanceEvaluation(tx: Transition): void {
  const before = tx.state.evaluation;
  if (before === null || tx.nowMs < before.nextLookMs) return;
  if (hasOverflowed(tx, before, () => evaluators(tx).length)) {
    const confirmation = confirmValidation(tx, { ...before, parts: [] });
    if ('objection' in confirmation) return giveUp(tx, before, confirmation.objection);
    giveUp(tx, before, `the loss is not finite or above ${MAX_LOSS}`);
    // The last loss describes earlier weights, and must not become the run's result.
    if (tx.settings.divergence === undefined) tx.update({ lastLoss: null, lastAccuracy: null });
    return judgeValidation(tx, before, null, confirmation.witness);
  }
  if (tx.nowMs >= before.untilMs) {
    if (!awaitsInitialLoss(tx, before)) return giveUp(tx, before, 'no island answered in time');
    tx.update({ evaluation: { ...before, untilMs: deadlineOf(tx) } });
  }
  expireRequests(tx);
  // While every part of the validation set is assigned, skip listing the evaluators, which is O(islands).
  if (isUnderWay(tx.state.evaluation!)) return scheduleCheck(tx);
  const able = evaluators(tx);
  if (before.isPast === true) return concludePast(tx, able.length);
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
  const { parts } = tx.state.evaluation!;
  const isWhole =
    !parts.some(isOpen) && withRechecks(tx, parts, islands).every((part, i) => part.wanted === parts[i]!.wanted);
  // No island can evaluate another's private data, so a partial result is accepted.
  const isGood = isWhole || (tx.settings.evaluation.own === true && parts.some(({ answers }) => answers.length > 0));
  if (isGood) conclude(tx);
  else tx.update({ evaluation: null });
}

/** Requests second opinions, except on private data. */
const withRechecks = (tx: Transition, parts: readonly EvaluationPart[], islands: number): readonly EvaluationPart[] =>
  tx.settings.evaluation.own === true
    ? parts
    : withSecondOpinions(tx, recheckSources(tx.settings.mixture, parts, islands, tokensKnown(tx)), islands);

const isOpen = ({ wanted, answers }: EvaluationPart): boolean => answers.length < wanted;
/** Whether a part needs another evaluator. */
const isLacking = ({ wanted, answers, asked }: EvaluationPart): boolean => answers.length + asked.length < wanted;

/** Whether every part is assigned and some results are pending. */
const isUnderWay = ({ parts }: Evaluation): boolean => parts.some(isOpen) && !parts.some(isLacking);

export function wakeEvaluation(tx: Transition): void {
  const { evaluation } = tx.state;
  if (evaluation !== null && evaluation.nextLookMs > 0) tx.update({ evaluation: { ...evaluation, nextLookMs: 0 } });
}

/**
 * Gives an island that becomes ready during an open run's initial validation the parts of those that have not answered
 * yet, which may hang. The first answer counts.
 */
export function backUpEvaluators(tx: Transition, island: string): void {
  const { evaluation } = tx.state;
  if (evaluation?.label !== 'before' || tx.settings.open === undefined || !tx.islandOf(island).evaluates) return;
  // With private data, each part is one site's.
  if (tx.settings.evaluation.own === true && evaluation.parts.length > 1) return;
  const answered = answerersOf(evaluation);
  const mine: number[] = [];
  const parts = evaluation.parts.map((part, index) => {
    const isStuck = !isLacking(part) && isOpen(part) && part.asked.some((each) => !answered.has(each.island));
    if (!isStuck || islandsOf(part).includes(island)) return part;
    mine.push(index);
    return { ...part, asked: [...part.asked, requestOf(tx, island, mine.length)] };
  });
  if (mine.length === 0) return;
  setParts(tx, parts);
  sendLatest(tx, island);
  tx.send(island, { kind: 'evaluate', evaluation: evaluation.id, parts: mine, of: parts.length });
}

const answerersOf = ({ parts, overflowed = [] }: Evaluation): ReadonlySet<string> =>
  new Set([...overflowed, ...parts.flatMap(({ answers }) => answers.map(({ island }) => island))]);

/** The first rounds do not wait for an island that has left the initial validation unanswered. */
function markSilent(tx: Transition, evaluation: Evaluation): void {
  if (evaluation.label !== 'before') return;
  const answered = answerersOf(evaluation);
  for (const name of new Set(evaluation.parts.flatMap(islandsOf))) if (!answered.has(name)) markNewcomer(tx, name);
}

function scheduleCheck(tx: Transition): void {
  const evaluation = tx.state.evaluation!;
  const deadlines = evaluation.parts.flatMap(({ asked }) => asked.map(({ untilMs }) => untilMs));
  tx.update({ evaluation: { ...evaluation, nextLookMs: Math.min(evaluation.untilMs, ...deadlines) } });
}

const setParts = (tx: Transition, parts: readonly EvaluationPart[]): void =>
  tx.update({ evaluation: { ...tx.state.evaluation!, parts } });

function expireRequests(tx: Transition): void {
  const { id, parts } = tx.state.evaluation!;
  const isDue = ({ untilMs }: EvaluationRequest): boolean => untilMs <= tx.nowMs;
  if (!parts.some(({ asked }) => asked.some(isDue))) return;
  const extend = requestExtender(tx, () => evaluators(tx));
  const late = new Map<string, TimedOutRequest>();
  const changed = parts.map((part, index) => {
    const passed = [...part.passed];
    const asked = part.asked.flatMap((request) => {
      const kept = isDue(request) ? extend(request, part) : request;
      if (kept !== undefined) return [kept];
      passed.push(request.island);
      late.set(request.island, { evaluation: id, part: index, sinceMs: request.sinceMs, nth: request.nth });
      return [];
    });
    return { ...part, asked, passed };
  });
  setParts(tx, changed);
  for (const [island, timedOut] of late) {
    tx.island(island, { timedOut });
    recordLapse(tx, island, 'it did not answer in time');
  }
}

function recordLapse(tx: Transition, island: string, reason: string): void {
  tx.island(island, { lapses: tx.islandOf(island).lapses + 1 });
  tx.record({ kind: 'doubted', island, reason });
}

/** Assigns open parts to the islands with the fewest failures, then the fewest parts. Leftover parts stay open. */
function ask(tx: Transition, able: readonly Island[]): void {
  const evaluation = tx.state.evaluation!;
  if (!evaluation.parts.some(isLacking)) return;
  const load = new Map<string, number>(able.map(({ name }) => [name, 0]));
  for (const { island } of evaluation.parts.flatMap(({ asked }) => asked))
    load.set(island, (load.get(island) ?? 0) + 1);
  const assigned = new Map<string, number[]>();
  const { own = false } = tx.settings.evaluation;
  const taken = new Set(own ? evaluation.parts.flatMap(islandsOf) : []);
  // With private data each island gets one part, so one sort replaces a search per part.
  const free = own ? able.filter(({ name }) => !taken.has(name)).toSorted((a, b) => a.lapses - b.lapses) : [];
  let asking = 0;
  const parts = evaluation.parts.map((part, index) => {
    const asked = [...part.asked];
    for (let missing = part.wanted - part.answers.length - asked.length; missing > 0; missing--) {
      const known = new Set(islandsOf({ ...part, asked }));
      const first = part.answers.length + asked.length === 0;
      // Pick the island that cross-checks a validation result unpredictably, so that islands cannot collude.
      const turn = first ? 0 : Math.floor(tx.nowMs * 997 + index * 61);
      const island = own ? free[asking++]?.name : pickEvaluator(able, known, load, turn);
      if (island === undefined) break;
      load.set(island, load.get(island)! + 1);
      const mine = [...(assigned.get(island) ?? []), index];
      assigned.set(island, mine);
      asked.push(requestOf(tx, island, mine.length));
    }
    const isExhausted = asked.length === 0 && (own || part.answers.length > 0) && part.answers.length < part.wanted;
    return { ...part, asked, wanted: isExhausted ? part.answers.length : part.wanted };
  });
  setParts(tx, parts);
  const asksMetrics = metricsShape(tx, evaluation) === undefined ? {} : { metrics: true };
  for (const [island, mine] of assigned) {
    sendLatest(tx, island);
    tx.send(island, { kind: 'evaluate', evaluation: evaluation.id, parts: mine, of: parts.length, ...asksMetrics });
  }
}

/** Sites report metrics only for the final model: each further report would reveal more about the same examples. */
const metricsShape = ({ settings }: Transition, { label }: Evaluation) =>
  label === 'after' ? settings.evaluation.metrics : undefined;

const islandsOf = ({ asked, answers, passed }: EvaluationPart): readonly string[] => [
  ...[...asked, ...answers].map(({ island }) => island),
  ...passed,
];

/** Sends an evaluator the fragments that it lacks. With asynchronous merges, most islands are behind. */
function sendLatest(tx: Transition, island: string): void {
  const versions = tx.state.fragments.map(({ version }) => version);
  const { shown } = tx.islandOf(island);
  const fragments = versions.flatMap((version, index) => (shown[index] === version ? [] : [index]));
  if (fragments.length === 0) return;
  tx.island(island, { shown: versions });
  tx.effect({ kind: 'show', island, fragments, state: tx.state });
}

function pickEvaluator(
  able: readonly Island[],
  known: ReadonlySet<string>,
  load: ReadonlyMap<string, number>,
  turn: number,
): string | undefined {
  let best: Island | undefined;
  for (let i = 0; i < able.length; i++) {
    const island = able[(i + turn) % able.length]!;
    if (known.has(island.name)) continue;
    const sooner =
      best === undefined ||
      island.lapses < best.lapses ||
      (island.lapses === best.lapses && load.get(island.name)! < load.get(best.name)!);
    if (sooner) best = island;
  }
  return best?.name;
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
  recordLateDuration(tx, event);
  const { evaluation } = tx.state;
  const part = evaluation?.parts[event.part];
  if (evaluation === null || part === undefined || evaluation.id !== event.evaluation) return;
  const { island, lossSum, tokens, correct = null, base } = event;
  const request = part.asked.find((asked) => asked.island === island);
  const wasAsked = request !== undefined || part.passed.includes(island);
  if (!wasAsked || part.answers.some((answer) => answer.island === island)) return;
  const asked = part.asked.filter((other) => other !== request);
  const metrics = metricsShape(tx, evaluation) && event.metrics;
  const answer = { island, lossSum, tokens, correct, ...(metrics && { metrics }), ...(base && { base }) };
  if (isPlausible(answer)) {
    if (request !== undefined) recordDuration(tx, request, answer);
    const answered = { ...part, asked, answers: [...part.answers, answer] };
    const changed = evaluation.label === 'before' && tx.settings.open ? withoutOvertaken(answered, request) : answered;
    const parts = evaluation.parts.with(event.part, changed);
    tx.update({ evaluation: { ...evaluation, parts, untilMs: deadlineOf(tx) } });
  } else {
    setParts(tx, evaluation.parts.with(event.part, { ...part, asked, passed: [...part.passed, island] }));
    recordLapse(tx, island, `a loss of ${lossSum} over ${tokens} tokens is impossible`);
    const { divergence, skipsOverflow = false } = tx.settings;
    if ((divergence !== undefined || skipsOverflow) && lossSum > MAX_LOSS * tokens) {
      const overflowed = [...new Set([...(evaluation.overflowed ?? []), island])];
      tx.update({ evaluation: { ...tx.state.evaluation!, overflowed } });
    }
  }
  wakeEvaluation(tx);
}

/** Requests that a later one has overtaken must not hold up a second opinion. Their answers still count. */
function withoutOvertaken(part: EvaluationPart, answered: EvaluationRequest | undefined): EvaluationPart {
  const overtaken = part.asked.filter(({ sinceMs }) => answered !== undefined && sinceMs < answered.sinceMs);
  const asked = part.asked.filter((request) => !overtaken.includes(request));
  return { ...part, asked, passed: [...part.passed, ...overtaken.map(({ island }) => island)] };
}

/** The token count of each part in the previous evaluation. */
const tokensKnown = ({ state, settings }: Transition): readonly number[] =>
  state.partTokens.length === settings.evaluation.parts ? state.partTokens : [];

function conclude(tx: Transition): void {
  const given = tx.state.evaluation!;
  const confirmation = confirmValidation(tx, given);
  if ('objection' in confirmation) {
    // The last loss describes earlier weights, and must not become the run's result.
    if (given.label === 'after' && tx.state.lastLossMerges !== given.merges)
      tx.update({ lastLoss: null, lastAccuracy: null });
    return giveUp(tx, given, confirmation.objection);
  }
  markSilent(tx, given);
  const { evaluation, witness } = confirmation;
  const { parts: all, label, runStep, merges } = evaluation;
  // With private data, a part has no result if the island that holds the data has left.
  const parts = all.filter(({ answers }) => answers.length > 0);
  const result = combineSources(tx.settings.mixture, all, tx.settings.evaluation.own);
  if (result === undefined) return giveUp(tx, evaluation, NO_SCORED_TOKENS);
  const { loss, tokens, accuracy, robustLoss, limited, sourceLosses } = result;
  const apart = new Set(parts.flatMap(outliers).map(({ island }) => island));
  for (const island of apart) recordLapse(tx, island, 'its result differs from that of other islands');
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
    ...(tx.state.checkpoint?.thenStop === true || evaluation.isExtra || !mayStopRun(tx)
      ? {}
      : { lowest: lowestAfter(tx.state.lowest, robustLoss) }),
    ...(label === 'before' && sourceLosses && { firstSourceLosses: sourceLosses }),
    ...(label === 'before' || (runStep === 0 && evaluation.isExtra)
      ? { firstLoss: loss, firstAccuracy: accuracy }
      : {}),
  });
  const shape = metricsShape(tx, evaluation);
  if (shape !== undefined) tx.update({ siteTotals: siteTotalsOf(parts, shape, merges) });
  const sites = recordSiteResults(tx, parts, label);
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
  judgeValidation(tx, evaluation, { loss, accuracy, ...(sourceLosses && { sourceLosses }) }, witness);
}

/** Further formats would add nothing: two already mean that no single model was validated. */
const MAX_BASES = 4;

function basesOf(parts: readonly EvaluationPart[]): { readonly bases?: readonly BaseStorage[] } {
  const bases = parts.map(acceptedAnswer).flatMap(({ tokens, base }) => (tokens === 0 ? [] : [base]));
  if (!bases.every((base) => base !== undefined)) return {};
  return { bases: [...new Map(bases.map((base) => [JSON.stringify(base), base])).values()].slice(0, MAX_BASES) };
}

const lowestAfter = (lowest: RunState['lowest'], loss: number): NonNullable<RunState['lowest']> =>
  lowest === undefined || loss < lowest.loss
    ? { loss, validations: 0 }
    : { ...lowest, validations: lowest.validations + 1 };

function giveUp(tx: Transition, evaluation: Evaluation, reason: string): void {
  const { label, runStep } = evaluation;
  markSilent(tx, evaluation);
  tx.update({ evaluation: null });
  tx.record({ kind: 'evaluation-given-up', label, runStep, reason });
}

/**
 * Stores each federation site's validation result. Nothing is stored under differential privacy: a site's loss leaks
 * information that ε does not cover.
 *
 * @returns the results for the evaluation record; empty if the data is shared or differentially private
 */
export function recordSiteResults(
  tx: Transition,
  parts: readonly EvaluationPart[],
  label: Evaluation['label'],
): readonly MeasuredSite[] {
  const { evaluation, outer } = tx.settings;
  if (evaluation.own !== true || outer.differentialPrivacy !== undefined) return [];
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
