import { type OuterSettings, sendsWhole } from '../../../exchange/outer/settings.ts';
import { explainedStatus } from '../../../exchange/protocol/status.ts';
import { backoffMs } from '../../../util/backoff.ts';
import { leave } from '../../core/membership/membership.ts';
import { keysOf } from '../../core/persistent-map.ts';
import type { Island } from '../../core/state.ts';
import type { Transition } from '../../core/transition.ts';
import { releaseEvaluation } from '../../core/validation/evaluation.ts';

/**
 * Backpressure for islands whose downlink is slower than the stream of merges. Their work would be stale, so they stop
 * training until they catch up. An island that has missed merges reconnects to fetch the latest model. If it falls
 * behind again, it is paused with exponential backoff, because each retry transfers the whole model.
 */

/** Maximum number of merges queued for one island. Beyond this, the whole model is smaller than the backlog. */
const MAX_MERGES = 8;
/** Work that is one round behind can still be merged, one merge later. */
const ROUNDS_BEHIND = 2;
const MIN_BACKOFF_MS = 10 * 60_000;
const MAX_BACKOFF_MS = 12 * 3_600_000;

const WHY = 'Merges arrive faster than this island can download them';
const HELP = 'Use a faster link, or raise outer.innerSteps or choose a smaller outer.downCodec in the run file.';
export const CATCHING_UP = explainedStatus(
  'holding',
  'thin-downlink',
  `${WHY}. Training resumes once it has caught up.`,
);

/** Whether an island's backlog is short enough to send it the current merge. */
export const keepsUp = ({ settings, state }: Transition, { downlink }: Island): boolean =>
  downlink?.is !== 'receiving' || state.merges - downlink.sinceMerges < maxMerges(settings.outer);

const mergesUntilHold = ({ fragments }: OuterSettings): number => Math.min(MAX_MERGES, ROUNDS_BEHIND * fragments);
/** Maximum merges queued per island. With full-parameter broadcasts, queuing more after it stops training is futile. */
const maxMerges = (outer: OuterSettings): number => (sendsWhole(outer) ? mergesUntilHold(outer) : MAX_MERGES);

/** Stops an island that is too far behind. Called before the broadcast, so the message does not queue behind it. */
export function holdIfBehind(tx: Transition, { name, downlink }: Island): void {
  if (downlink?.is !== 'receiving' || downlink.holds === true) return;
  const behind = tx.state.merges + 1 - downlink.sinceMerges;
  if (behind < mergesUntilHold(tx.settings.outer)) return;
  tx.island(name, { downlink: { ...downlink, holds: true } });
  tx.send(name, { kind: 'wait' });
  tx.send(name, { kind: 'standing', ...CATCHING_UP });
}

/** Handles an island that has finished downloading its backlog. @param island the state during the download */
export function handleDownloadFinished(tx: Transition, { name, sent, downlink, fellBehind = 0 }: Island): void {
  if (tx.state.fragments.every(({ version }, index) => version === sent[index])) {
    if (downlink!.holds === true) tx.send(name, { kind: 'start' });
    return;
  }
  tx.island(name, { fellBehind: fellBehind + 1 });
  const { quorum } = tx.settings.outer;
  const isNeeded = tx.state.islands.training.size <= (quorum === 'all' ? 1 : quorum);
  if (fellBehind === 0 || isNeeded) return forceReconnect(tx, name);
  const { nowMs } = tx;
  const triedMs = nowMs - downlink!.sinceMs;
  const pauseMs = backoffMs(fellBehind - 1, Math.max(MIN_BACKOFF_MS, 4 * triedMs), MAX_BACKOFF_MS);
  const what = `${WHY}. It pauses for ${Math.round(pauseMs / 60_000)} min and then retries. ${HELP}`;
  const told = explainedStatus('away', 'thin-downlink', what);
  const rest = { sinceMs: nowMs, untilMs: nowMs + pauseMs, connected: true, isOrdered: true } as const;
  // Keeping `downlink` set excludes the island from broadcasts and from requests for updates.
  tx.island(name, { status: 'away', told, rest, downlink });
  releaseEvaluation(tx, name);
  tx.send(name, { kind: 'wait' });
  tx.send(name, { kind: 'standing', ...told });
  tx.record({ kind: 'island', island: name, status: 'away', reason: what });
}

/** Ends backoff pauses that have expired, or all of them if the run is below quorum. */
export function endBackoffPauses(tx: Transition): void {
  for (const name of keysOf(tx.state.islands.away)) {
    const { isOrdered, connected, untilMs } = tx.islandOf(name).rest!;
    if (isOrdered && connected && (tx.nowMs >= untilMs || tx.state.phase === 'paused')) forceReconnect(tx, name);
  }
}

function forceReconnect(tx: Transition, name: string): void {
  leave(tx, name, 'reconnects to fetch the latest model', 'connected-again');
  tx.effect({ kind: 'disconnect', island: name });
}
