import { type ExplainedStatus, explainedStatus } from '../../../exchange/protocol/status.ts';
import { type FragmentClock, keepsWork } from '../../core/fragment-clock.ts';
import { reportDue } from '../../core/rounds.ts';
import type { IslandState } from '../../core/state.ts';
import type { IslandTransition } from '../../core/transition.ts';

/** State transitions for an island that its owner's rules pause: what it reports, and when it may disconnect. */

/**
 * Pauses or resumes training. A paused island takes no more steps, reports the reason and expected end, and uploads its
 * pending work at each fragment's next merge. It resumes where it stopped, once the coordinator has answered.
 */
export function applyPause(turn: IslandTransition, rest: ExplainedStatus | null): void {
  const { rest: before, link } = turn.state;
  turn.update({ rest, isResuming: rest === null && (before !== null || turn.state.isResuming === true) });
  if (link !== 'joined') return;
  if (rest !== null) return reportPause(turn, rest);
  if (before === null) return;
  turn.effect({ kind: 'send', message: { kind: 'standing', ...RESUMED } });
  // The pause made the coordinator forget which fragments had finished their inner steps, so report them again.
  turn.update({ clocks: turn.state.clocks.map((clock) => ({ ...clock, reported: false })) });
  reportDue(turn);
}

const RESUMED = explainedStatus('training', 'at-work', "The owner's rules allow training again.");

/** @param hasReconnected an upload that is not merged may then have been lost with the last connection */
export function reportPause(turn: IslandTransition, rest: ExplainedStatus, hasReconnected = false): void {
  const { clocks, came } = turn.state;
  const due = clocks.flatMap((clock, fragment) =>
    hasWork(clock) || (hasReconnected && clock.steps > 0 && came[fragment] === clock.version)
      ? [{ fragment, version: clock.version }]
      : [],
  );
  turn.effect({ kind: 'send', message: { kind: 'standing', ...rest, due } });
}

/** Whether a fragment has steps that were never uploaded. */
export const hasWork = ({ steps, handedIn: before }: FragmentClock): boolean => steps > (before?.steps ?? 0);

/** An island stays connected during short pauses. Otherwise it could miss a merge while reconnecting and lose work. */
const SHORT_PAUSE_MS = 5_000;
/** How long a paused island stays connected for work that no merge would overwrite, or that a merge has passed over. */
const MERGE_TIMEOUT_MS = 10 * 60_000;

/**
 * Whether an island that has been paused for `pausedMs` may disconnect.
 * @param owesAnswers to the host's challenges. They would cost pay if the lease or the run ended before its return.
 */
export const maySleep = (state: IslandState, pausedMs: number, owesAnswers = false): boolean =>
  pausedMs >= (owesAnswers && state.rest?.reason !== 'data-budget' ? MERGE_TIMEOUT_MS : SHORT_PAUSE_MS) &&
  // The host ends a hand-over, at the latest when its upload times out.
  state.relief === undefined &&
  (isAllMerged(state) || (state.link === 'joined' && pausedMs > MERGE_TIMEOUT_MS && !awaitsFirstMerge(state)));

/** Whether the next merge would overwrite the island's work if the island were not there to upload it. */
const awaitsFirstMerge = ({ work, clocks, came }: IslandState): boolean =>
  !keepsWork(work!.outer) &&
  clocks.some(({ steps, stepsUntilDue, version }, i) => steps > 0 && stepsUntilDue > 0 && came[i] === version);

/** Whether all of the island's work has been merged. */
const isAllMerged = ({ link, clocks, came, training }: IslandState): boolean =>
  link === 'joined' &&
  (!training || clocks.every((clock, i) => clock.steps === 0 || (!hasWork(clock) && came[i]! > clock.version)));
