import { asksArrivals, changeConduct, masksScores, scoreOf } from '../faults/index.ts';
import { isPlanned, isUntried, markNewcomer } from '../membership/newcomers.ts';
import { validationPanel } from '../membership/sampling.ts';
import { countTraining, trainingIslands } from '../schedule/schedule.ts';
import { type Island, runStepOf } from '../state.ts';
import type { Transition } from '../transition.ts';
import type { Evaluation, EvaluationPart, EvaluationRequest, TimedOutRequest } from './evaluation-state.ts';
import { requestExtender, requestOf } from './evaluation-timeouts.ts';

/** Assigns the parts of a validation to islands, and takes them from islands that do not answer. */

export const isOpen = ({ wanted, answers }: EvaluationPart): boolean => answers.length < wanted;
/** Whether a part needs another evaluator. */
export const isLacking = ({ wanted, answers, asked }: EvaluationPart): boolean =>
  answers.length + asked.length < wanted;

export const setParts = (tx: Transition, parts: readonly EvaluationPart[]): void =>
  tx.update({ evaluation: { ...tx.state.evaluation!, parts } });

/** The islands that can evaluate. Those that are untried or downloading a merge are the last choice. */
export function evaluators(tx: Transition): readonly Island[] {
  const able = trainingIslands(tx.state).filter(({ evaluates }) => evaluates);
  const prompt = able.filter((island) => island.downlink?.is !== 'receiving' && !isUntried(island));
  return validationPanel(tx, prompt.length === 0 || tx.settings.evaluation.own === true ? able : prompt);
}

/** Assigns open parts to the islands with the fewest failures, then the fewest parts. Leftover parts stay open. */
export function ask(tx: Transition, able: readonly Island[]): void {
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
      const island = own ? free[asking++]?.name : pickEvaluator(able, known, load, turn, index);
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
  const sum = evaluation.masked && { sum: evaluation.masked.sum };
  for (const [island, mine] of assigned) {
    sendLatest(tx, island);
    tx.send(island, {
      kind: 'evaluate',
      evaluation: evaluation.id,
      parts: mine,
      of: parts.length,
      ...asksMetrics,
      ...sum,
    });
  }
}

/** The number of the validation that an island makes on arrival. The run's own validations count from 1. */
export const ARRIVAL = 0;

/**
 * Asks each island that this event has started to validate one part before its updates change the model, unless it has
 * measured that model. A user's own loop is always asked, because its code may have changed. Nothing waits for the answer.
 */
export function askArrivals(tx: Transition): void {
  const { evaluation, open } = tx.settings;
  if (!asksArrivals(tx)) return;
  const started = tx.effects.flatMap((effect) =>
    effect.kind === 'send' && effect.message.kind === 'start' ? effect.island : [],
  );
  const of = evaluation.own ? 1 : evaluation.parts;
  for (const [index, name] of started.entries()) {
    const island = tx.islandOf(name);
    const score = scoreOf(tx.state, island);
    if (!island.evaluates || (score?.last.merges === tx.state.merges && !open?.hasOwnValidation)) continue;
    changeConduct(tx, name, { arrival: { merges: tx.state.merges, runStep: runStepOf(tx.state) } });
    // Each new island takes another part, which later validations then assign to it.
    const [known] = Object.keys(score?.before.parts ?? {});
    const part = Number(known ?? Math.max(0, countTraining(tx.state) - started.length) + index) % of;
    sendLatest(tx, name);
    tx.send(name, { kind: 'evaluate', evaluation: ARRIVAL, parts: [part], of });
  }
}

/** Sites report metrics only for the final model: each further report would reveal more about the same examples. */
export const metricsShape = ({ settings }: Transition, { label }: Evaluation) =>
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
  part: number,
): string | undefined {
  // An island's result can be compared only with its own for the same part.
  const cost = ({ name, conduct }: Island): number =>
    2 * load.get(name)! + (conduct?.score?.before.parts[part] ? 0 : 1);
  let best: Island | undefined;
  for (let i = 0; i < able.length; i++) {
    const island = able[(i + turn) % able.length]!;
    if (known.has(island.name)) continue;
    const sooner =
      best === undefined || island.lapses < best.lapses || (island.lapses === best.lapses && cost(island) < cost(best));
    if (sooner) best = island;
  }
  return best?.name;
}

export function expireRequests(tx: Transition): void {
  const { id, label, parts } = tx.state.evaluation!;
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
    // Otherwise, the run's start would wait for this island again, to cross-check another part.
    if (label === 'before' && !isPlanned(tx.settings, tx.islandOf(island))) markNewcomer(tx, island);
  }
}

export function recordLapse(tx: Transition, island: string, reason: string): void {
  tx.island(island, { lapses: tx.islandOf(island).lapses + 1 });
  tx.record({ kind: 'doubted', island, reason });
}

/**
 * Gives an island that becomes ready during an open run's initial validation the parts of those that have not answered
 * yet, which may hang. The first answer counts.
 */
export function backUpEvaluators(tx: Transition, island: string): void {
  const { evaluation } = tx.state;
  if (evaluation?.label !== 'before' || tx.settings.open === undefined || !tx.islandOf(island).evaluates) return;
  // With private data, each part is one site's.
  if (masksScores(tx.settings) || (tx.settings.evaluation.own === true && evaluation.parts.length > 1)) return;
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

/** The first rounds wait for an island only if it has answered the initial validation, or is planned and was not asked. */
export function markSilent(tx: Transition, evaluation: Evaluation): void {
  if (evaluation.label !== 'before' || tx.settings.open === undefined) return;
  const answered = answerersOf(evaluation);
  const unplanned = trainingIslands(tx.state).flatMap((island) => (isPlanned(tx.settings, island) ? [] : island.name));
  for (const name of new Set([...evaluation.parts.flatMap(islandsOf), ...unplanned]))
    if (!answered.has(name)) markNewcomer(tx, name);
}

/** Stops waiting for the requests before the answered one, which would delay a cross-check. Late answers still count. */
export function withoutOvertaken(part: EvaluationPart, answered: EvaluationRequest | undefined): EvaluationPart {
  const overtaken = part.asked.filter(({ sinceMs }) => answered !== undefined && sinceMs < answered.sinceMs);
  const asked = part.asked.filter((request) => !overtaken.includes(request));
  return { ...part, asked, passed: [...part.passed, ...overtaken.map(({ island }) => island)] };
}
