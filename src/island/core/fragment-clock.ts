import type { OuterSettings } from '../../exchange/outer/settings.ts';
import type { Ranges } from '../../exchange/protocol/ranges.ts';

/** Per-fragment counters of the work done since the island last received the fragment (as in Decoupled DiLoCo). */
export interface FragmentClock {
  readonly version: number;
  /** The current round number. */
  readonly round: number;
  readonly steps: number;
  readonly tokens: number;
  /** Local steps after which the fragment is ready to merge (due); 0 once the run needs no more updates of it. */
  readonly stepsUntilDue: number;
  readonly reported: boolean;
  /** The round's steps and tokens at the last upload; null before the first upload and after a restart. */
  readonly handedIn: RoundWork | null;
  /** When the island began waiting for this fragment's merge. It waits once per version, up to the grace period. */
  readonly heldSinceMs: number | null;
  /** Whether the island came back from a pause during this round. */
  readonly isResumed?: boolean;
  /** Set if the coordinator lets this island train on during this round's merge (`outer.adaptiveOverlap`). */
  readonly overlap?: Overlap | undefined;
  /** Set if the coordinator assigns the work (`assigned-work.ts`). Checkpoints store this key. */
  readonly lease?: RoundRanges;
}

export interface RoundRanges {
  /** Step k of the round trains on batch k of this list. */
  readonly ranges: Ranges;
  /** Steps of the learning rate schedule per step of this island. */
  readonly scheduleStride: number;
  /** Multiplies the learning rate. Absent if 1. */
  readonly rateFactor?: number;
}

export interface Overlap {
  /** Maximum steps past the end of the round. */
  readonly steps: number;
  /** The round's work at the snapshot that is uploaded; null until it is taken. */
  readonly snapshot: RoundWork | null;
}

export interface RoundWork {
  readonly steps: number;
  readonly tokens: number;
}

/** Local work that an arriving merge does not include. */
export interface UnmergedWork extends RoundWork {
  readonly since: 'receipt' | 'handing-in';
  /** Steps that already counted toward the previous round's inner steps, and so do not count toward the next. */
  readonly dueBefore: number;
}

/** New step counters for a fragment just received. @param carried unmerged local work that stays in the counters */
export function received(
  version: number,
  round: number,
  stepsUntilDue: number,
  carried: Omit<UnmergedWork, 'since'> | null = null,
): FragmentClock {
  const { steps, tokens, dueBefore } = carried ?? { steps: 0, tokens: 0, dueBefore: 0 };
  return {
    version,
    round,
    steps,
    tokens,
    stepsUntilDue: stepsUntilDue === 0 ? 0 : stepsUntilDue + dueBefore,
    reported: false,
    handedIn: null,
    heldSinceMs: null,
  };
}

export const withOverlap = (clock: FragmentClock, steps: number | undefined): FragmentClock =>
  steps === undefined ? clock : { ...clock, overlap: { steps, snapshot: null } };

/** The steps since an overlapped round's snapshot, if a merge of this island's rounds up to `merged` includes it. */
export const overlappedWork = (clock: FragmentClock, merged: number): UnmergedWork | null => {
  const { overlap, handedIn, round, steps } = clock;
  const snapshot = overlap?.snapshot ?? null;
  // An update that missed the merge may still arrive for the next one, so its steps must not be carried over.
  if (snapshot === null || handedIn === null || merged < round || steps === snapshot.steps) return null;
  return unmerged({ ...clock, handedIn: snapshot }, merged);
};

/** Steps that the island may take past the end of a round before it waits. */
export const overlapStepsOf = ({ overlap }: FragmentClock, outer: Pick<OuterSettings, 'overlapSteps'>): number =>
  overlap?.steps ?? outer.overlapSteps;

export const stepped = (clock: FragmentClock, tokens: number, steps = 1): FragmentClock => ({
  ...clock,
  steps: clock.steps + steps,
  tokens: clock.tokens + tokens,
});

export const markUploaded = (clock: FragmentClock): FragmentClock => ({
  ...clock,
  handedIn: { steps: clock.steps, tokens: clock.tokens },
});

/**
 * The local work that a merge lacks, given that it includes this island's rounds up to `merged`: the steps since the
 * upload or, if the upload missed the merge, since the fragment was received. Null if unknown.
 */
export function unmerged(clock: FragmentClock, merged: number): UnmergedWork | null {
  const { steps, tokens, handedIn: before } = clock;
  if (merged < clock.round) return { since: 'receipt', steps, tokens, dueBefore: before?.steps ?? steps };
  if (before === null) return null;
  return { since: 'handing-in', steps: steps - before.steps, tokens: tokens - before.tokens, dueBefore: 0 };
}

/** Whether to apply a merged fragment now: `overlapSteps` steps after the update's snapshot, or one round at most. */
export const isWritten = (
  { steps, handedIn: read }: FragmentClock,
  { overlapSteps }: Pick<OuterSettings, 'overlapSteps'>,
  stepsUntilDue: number,
): boolean => read === null || steps - read.steps >= Math.min(overlapSteps, stepsUntilDue);

export const isDue = (clock: FragmentClock): boolean =>
  !clock.reported && clock.stepsUntilDue > 0 && clock.steps >= clock.stepsUntilDue;

/** The settings that limit how far an island may train ahead of a merge. */
export type WaitSettings = Pick<
  OuterSettings,
  'overlapSteps' | 'graceS' | 'carryOver' | 'exactOverlap' | 'localShare' | 'secureAggregation' | 'sampling'
>;

/** The most work that a coordinator is sure to credit for one update (`coordinator/core/merge/claims.ts`). */
const MAX_ROUNDS_PER_UPDATE = 4;

/**
 * The time until which the island must wait, or null if it may train.
 * - It may train `overlapSteps` past a fragment's due step, then waits for the merge for at most the grace period.
 * - It waits indefinitely when the run needs no more updates.
 * - It also waits indefinitely once all fragments are uploaded, if the merge would overwrite any further work.
 * - It waits indefinitely while disconnected, because no merge ends the wait, and the run would repeat further steps.
 * - While a merge lacks its quorum, it trains at most {@link MAX_ROUNDS_PER_UPDATE} rounds in all.
 * - After a pause it takes no overlap steps past an early upload, so the pause costs no work. Carrying such steps over
 *   the merge would need two more copies of the model.
 * @param isJoined whether the island is connected, so that a merge can arrive
 */
export function holdsUntilMs(
  clocks: readonly FragmentClock[],
  outer: WaitSettings,
  nowMs: number,
  isJoined = true,
): number | null {
  // With secure aggregation or sampling, a merge without a quorum is aborted and islands are asked for more work.
  const isAskedAgain = outer.secureAggregation !== undefined || outer.sampling !== undefined;
  const isReplaced = (clock: FragmentClock): boolean =>
    hasUploadedSteps(clock) && isAhead(clock, outer) && !keepsWork(outer) && outer.localShare === 0 && !isAskedAgain;
  const isExhausted = (clock: FragmentClock): boolean =>
    clock.steps >= MAX_ROUNDS_PER_UPDATE * (clock.stepsUntilDue + overlapStepsOf(clock, outer)) && !isAskedAgain;
  if (clocks.every((clock) => clock.stepsUntilDue === 0 || isReplaced(clock) || isExhausted(clock)))
    return Number.POSITIVE_INFINITY;
  if (!isJoined && clocks.some((clock) => isAhead(clock, outer))) return Number.POSITIVE_INFINITY;
  const untilMs = clocks
    .filter((clock) => isAhead(clock, outer))
    .reduce(
      (latest, clock) => Math.max(latest, (clock.heldSinceMs ?? nowMs) + outer.graceS * 1000),
      Number.NEGATIVE_INFINITY,
    );
  return untilMs > nowMs ? untilMs : null;
}

/** Whether every fragment has all the steps of its round, so that no merge can need another. */
export function isRoundOver(
  clocks: readonly FragmentClock[],
  outer: Pick<OuterSettings, 'overlapSteps' | 'secureAggregation' | 'stepsBySpeed' | 'innerSteps'>,
): boolean {
  // A secure sum is repeated until the slowest site's shortened round is long enough to hide the others.
  const minSteps = outer.secureAggregation !== undefined && outer.stepsBySpeed ? outer.innerSteps : 0;
  return clocks.every(
    (clock) =>
      clock.stepsUntilDue === 0 ||
      clock.steps >= Math.max(minSteps, clock.stepsUntilDue + overlapStepsOf(clock, outer)),
  );
}

/** Records when the island began waiting for each fragment whose inner steps and overlap steps are used up. */
export function holding(clocks: readonly FragmentClock[], outer: WaitSettings, nowMs: number): FragmentClock[] {
  // After a pause, fragments may be pulled one by one with no step in between. They share one grace period.
  const waitsSinceMs = clocks.reduce(
    (first, { heldSinceMs, steps, handedIn }) =>
      steps === handedIn?.steps ? Math.min(first, heldSinceMs ?? first) : first,
    nowMs,
  );
  return clocks.map((clock) =>
    isAhead(clock, outer) && clock.heldSinceMs === null
      ? { ...clock, heldSinceMs: isCutShort(clock, outer) ? waitsSinceMs : nowMs }
      : clock,
  );
}

/** Whether steps taken after the upload are kept on top of the merge. */
export const keepsWork = ({ carryOver, exactOverlap }: WaitSettings): boolean => carryOver || exactOverlap;

/** An upload without steps may never be merged: a merge needs at least one update with work. */
const hasUploadedSteps = ({ handedIn }: FragmentClock): boolean => handedIn !== null && handedIn.steps > 0;

/** Whether a pause made the island upload before the end of its round, possibly without any steps. */
const isCutShort = ({ isResumed, handedIn, stepsUntilDue }: FragmentClock, outer: WaitSettings): boolean =>
  isResumed === true && handedIn !== null && handedIn.steps < stepsUntilDue && !keepsWork(outer);

const isAhead = (clock: FragmentClock, outer: WaitSettings): boolean =>
  clock.stepsUntilDue > 0 &&
  (isCutShort(clock, outer) || clock.steps >= endOfRound(clock, outer) + overlapStepsOf(clock, outer));

/**
 * The last local step that a merge includes: the end of the round, or the step at which a paused or slow island
 * uploaded early. The merge overwrites later steps, unless the run carries them over.
 */
function endOfRound({ stepsUntilDue, handedIn: before }: FragmentClock, outer: WaitSettings): number {
  return keepsWork(outer) || before === null || before.steps === 0
    ? stepsUntilDue
    : Math.min(before.steps, stepsUntilDue);
}
