import type { Event } from '../events.ts';
import { isPlanned } from '../membership/newcomers.ts';
import type { Island } from '../state.ts';
import type { Transition } from '../transition.ts';
import type { Evaluation, EvaluationPart, EvaluationRequest, PartAnswer } from './evaluation-state.ts';

/**
 * When a validation request times out. A dead island is detected by its heartbeats, so these timeouts only have to tell
 * a stuck island from a slow one. An island reports nothing while it evaluates, and a part takes from milliseconds to
 * many minutes, so they follow the measured times.
 */

/** An island's timeout is this multiple of the usual evaluation time, with a lower bound. */
const WAIT_FACTOR = 4;
const MIN_TIMEOUT_MS = 2_000;
/** The time allowed for an island's first part, in heartbeat timeouts. */
const FIRST_HEARTBEAT_TIMEOUTS = 4;
/** An island may take twice as long as last time, up to this many heartbeat timeouts, because it controls that time. */
const MAX_HEARTBEAT_TIMEOUTS = 20;

/** Once an island has answered, an open run's start waits this long for the first part of a planned or another island. */
const START_DELAYS_MS = { planned: 30_000, other: 5_000 };

/** A new request, with the earliest time at which it can time out. @param nth see {@link EvaluationRequest.nth} */
export function requestOf({ nowMs, settings, state }: Transition, island: string, nth: number): EvaluationRequest {
  const usualMs = state.evaluateMs ?? Number.POSITIVE_INFINITY;
  const timeoutMs = Math.min(settings.leaseMs, Math.max(MIN_TIMEOUT_MS, WAIT_FACTOR * nth * usualMs));
  return { island, sinceMs: nowMs, untilMs: nowMs + timeoutMs, nth };
}

/**
 * Returns a function that extends a request whose `untilMs` has passed, or returns undefined if it has timed out.
 * @param evaluators lists the islands that can evaluate, which is O(islands)
 */
export function requestExtender(
  tx: Transition,
  evaluators: () => readonly Island[],
): (request: EvaluationRequest, part: EvaluationPart) => EvaluationRequest | undefined {
  const { leaseMs } = tx.settings;
  let isHopeless: boolean | undefined;
  return (request, part) => {
    const island = tx.islandOf(request.island);
    const limitMs = request.sinceMs + Math.min(request.nth * allowedMs(tx, island, part), maxStartDelayMs(tx, island));
    // Check again after one heartbeat timeout, because an answer from another island changes the limit.
    if (tx.nowMs < limitMs) return { ...request, untilMs: Math.min(limitMs, tx.nowMs + leaseMs) };
    isHopeless ??= isEveryoneBusy(tx, evaluators());
    return isHopeless ? { ...request, untilMs: tx.nowMs + leaseMs } : undefined;
  };
}

/** The time allowed for one part, by the island's own speed and by that of the fastest island. */
function allowedMs(
  { settings: { leaseMs }, state }: Transition,
  { partMs, lapses }: Island,
  { passed }: EvaluationPart,
): number {
  // Each island that has timed out on this part makes it likelier that the part is slow.
  const firstMs = lapses === 0 ? FIRST_HEARTBEAT_TIMEOUTS * leaseMs * 2 ** passed.length : 0;
  const ownMs = Math.min(MAX_HEARTBEAT_TIMEOUTS * leaseMs, partMs === undefined ? firstMs : 2 * partMs);
  return Math.max(ownMs, WAIT_FACTOR * (state.fastestPartMs ?? 0));
}

function maxStartDelayMs({ settings, state }: Transition, island: Island): number {
  const { open, evaluation } = settings;
  const { label, parts } = state.evaluation!;
  const delaysStart = open !== undefined && label === 'before' && island.partMs === undefined && hasResult(parts);
  // The initial loss of a private federation covers all its sites, and no island can replace one.
  if (!delaysStart || (evaluation.own === true && !open.expectsOthers)) return Number.POSITIVE_INFINITY;
  const delayMs = START_DELAYS_MS[isPlanned(settings, island) ? 'planned' : 'other'];
  return Math.max(delayMs, WAIT_FACTOR * (state.fastestPartMs ?? 0));
}

/** The first result of an open run's initial validation shortens the timeouts of the requests that are pending. */
export function limitStartDelay(tx: Transition, before: Evaluation): void {
  const evaluation = tx.state.evaluation!;
  if (hasResult(before.parts) || !hasResult(evaluation.parts)) return;
  const limited = (request: EvaluationRequest): EvaluationRequest => ({
    ...request,
    untilMs: Math.min(request.untilMs, request.sinceMs + maxStartDelayMs(tx, tx.islandOf(request.island))),
  });
  const parts = evaluation.parts.map((part) => ({ ...part, asked: part.asked.map(limited) }));
  tx.update({ evaluation: { ...evaluation, parts } });
}

/** Whether all islands are still at their first part. A reassigned part would then only queue behind another. */
function isEveryoneBusy({ state }: Transition, evaluators: readonly Island[]): boolean {
  const { parts } = state.evaluation!;
  if (hasResult(parts)) return false;
  const busy = new Set(parts.flatMap(({ asked, passed }) => [...asked.map(({ island }) => island), ...passed]));
  return evaluators.every(({ name }) => busy.has(name));
}

/** An empty part is answered at once, which says nothing about speed. */
const hasResult = (parts: readonly EvaluationPart[]): boolean =>
  parts.some(({ answers }) => answers.some(({ tokens }) => tokens > 0));

/** Updates the measured times from an answer, before it is stored. The usual time rises at once and decays slowly. */
export function recordDuration(tx: Transition, { island, sinceMs, nth }: EvaluationRequest, answer: PartAnswer): void {
  const tookMs = (tx.nowMs - sinceMs) / nth;
  const before = tx.state.evaluateMs ?? 0;
  tx.update({ evaluateMs: Math.max(tookMs, 0.75 * before + 0.25 * tookMs) });
  if (answer.tokens === 0) return;
  tx.island(island, { partMs: tookMs });
  if (!hasResult(tx.state.evaluation!.parts)) tx.update({ fastestPartMs: tookMs });
}

/** Measures an answer that came after its timeout, even after the evaluation, so that the next one waits for it. */
export function recordLateDuration(tx: Transition, answer: Event & { readonly kind: 'evaluated' }): void {
  const { timedOut, ...island } = tx.islandOf(answer.island);
  if (timedOut?.evaluation !== answer.evaluation || timedOut.part !== answer.part) return;
  const partMs = (tx.nowMs - timedOut.sinceMs) / timedOut.nth;
  tx.put({ ...island, partMs });
  const { evaluation } = tx.state;
  if (evaluation?.id === answer.evaluation && !hasResult(evaluation.parts)) tx.update({ fastestPartMs: partMs });
}
