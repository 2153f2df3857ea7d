import type { Pulling } from './due.ts';
import type { Event } from './events.ts';
import { has, keysOf } from './persistent-map.ts';
import { canHandIn } from './roster.ts';
import type { Island, RunState } from './state.ts';
import { NEVER_MS, type Step } from './step.ts';

/** How long a merge waits for what it asked for: as usual at first, and longer for what is on its way. */

const LEAST_PATIENCE_MS = 1_000;

/**
 * Several times as long as the slowest of them usually takes, and no longer than the lease. One that did not answer the last time may, but is not waited for
 * longer than the others.
 */
export function patienceMs({ settings }: Step, islands: readonly Island[]): number {
  const answering = islands.filter(({ missed }) => missed === 0);
  const slowestMs = (answering.length > 0 ? answering : islands).reduce(
    (slowest, { answerMs }) => Math.max(slowest, answerMs ?? Number.POSITIVE_INFINITY),
    0,
  );
  return Math.min(settings.leaseMs, Math.max(LEAST_PATIENCE_MS, 4 * slowestMs));
}

/** Fragments whose merge would wait no longer, though not all have answered. */
export const waitsThatEnd = ({ fragments }: RunState, nowMs: number): readonly number[] =>
  fragments.flatMap(({ stage }, index) =>
    stage.kind === 'pulling' && stage.open > 0 && nowMs >= stage.untilMs ? [index] : [],
  );

/** A link is not always as fast as it was until now. */
const SLACK = 1.25;

/**
 * An update may take longer than any lease: 100 M parameters are 50 MB, which a home sends in 20 seconds or in minutes. Who is sending is waited for as long
 * as the rest will take, within {@link mostWaitMs}. Left out, it would send as much again for the next merge, and be late again.
 */
export function waitForArriving(step: Step, { fragment: index, shares }: Event & { readonly kind: 'arriving' }): void {
  const fragment = step.state.fragments[index];
  if (fragment?.stage.kind !== 'pulling') return;
  const { stage, version } = fragment;
  // A transfer that is stuck is none that arrives.
  const cameShares = shares.reduce((sum, { share }) => sum + Math.min(1, share), stage.arrived.size);
  if (cameShares < (stage.cameShares ?? 0) + LEAST_PROGRESS) return;
  const passedMs = step.nowMs - stage.sinceMs;
  const isOpen = (name: string): boolean =>
    has(stage.asked, name) && !has(stage.arrived, name) && canHandIn(step.islandOf(name));
  const needMs = new Map(
    shares.flatMap(({ island, share }) =>
      share > 0 && isOpen(island) ? [[island, passedMs / Math.min(1, share)] as const] : [],
    ),
  );
  const mostMs = mostWaitMs(step, stage, index, needMs);
  const worthMs = [...needMs]
    .filter(([island, ms]) => ms <= mostMs && isHopeful(step.islandOf(island), version))
    .map(([, ms]) => ms);
  const untilMs = stage.sinceMs + Math.min(mostMs, SLACK * Math.max(0, ...worthMs));
  if (untilMs > Math.max(step.nowMs, stage.untilMs)) step.fragment(index, { stage: { ...stage, untilMs, cameShares } });
}

/** Of one contribution, from one look to the next. */
const LEAST_PROGRESS = 0.02;

/**
 * As long as the work took that is being merged, so that nobody who dawdles can more than halve the run's pace; and twice as long as half of them need, as then
 * it is not one who dawdles, but the links are thin.
 */
function mostWaitMs(
  step: Step,
  { asked, arrived, sinceMs }: Pulling,
  index: number,
  needMs: ReadonlyMap<string, number>,
): number {
  const islands = keysOf(asked).map((name) => step.islandOf(name));
  const halfMs = lowerMedian(
    islands.map(({ name, answerMs }) => (has(arrived, name) ? answerMs! : (needMs.get(name) ?? NEVER_MS))),
  );
  const workMs = lowerMedian(islands.map(({ paces }) => sinceMs - (paces[index]!.receivedMs ?? sinceMs)));
  return Math.max(step.settings.leaseMs, workMs, halfMs === NEVER_MS ? 0 : 2 * halfMs);
}

const lowerMedian = (values: readonly number[]): number =>
  values.toSorted((a, b) => a - b)[Math.floor((values.length - 1) / 2)]!;

/** A newcomer has nothing yet, once or twice. */
const MOST_EMPTY = 2;

/**
 * One that is asked as soon as it has the last merge answers with no step, merge after merge, and all go at the pace of its downlink. That counts as no answer.
 *
 * @param steps of its part in a merge
 */
export function countEmpty(step: Step, name: string, steps: number): void {
  const { empty: before = 0 } = step.islandOf(name);
  const empty = steps === 0 ? before + 1 : 0;
  const rounds = Math.floor(empty / step.settings.outer.fragments);
  if (empty !== before) step.island(name, { empty, ...(rounds > MOST_EMPTY ? { missed: rounds - MOST_EMPTY } : {}) });
}

const MOST_DOUBLINGS = 6;

/** One that did not finish is given another chance, and after each that it misses half as often. */
export const isHopeful = ({ missed }: Island, version: number): boolean =>
  version % 2 ** Math.min(missed, MOST_DOUBLINGS) === 0;
