import {
  allowsLateAfterTimeout,
  allowsLateUpdates,
  lateOf,
  requestLateUpdates,
} from '../../core/merge/late-updates.ts';
import { isRetryDue } from '../../core/merge/pull.ts';
import { withMergeWeights } from '../../core/merge/weights.ts';
import { entriesOf, has, mapFrom } from '../../core/persistent-map.ts';
import { trainingIslands } from '../../core/schedule/schedule.ts';
import type { Island, LateUpdate } from '../../core/state.ts';
import type { MergeHooks, Transition } from '../../core/transition.ts';
import { adaptUploads } from './adaptive-compression.ts';
import { keepsUp } from './backpressure.ts';
import { detectsSlowDownlinks, downlinkOf, handleSlowDownlinks } from './slow-downlinks.ts';

/** Keeps islands with slow links from delaying merges: they upload less, upload late, or skip broadcasts. */
export const slowLinkHooks: MergeHooks = {
  takeDue(tx, index, island) {
    if (tx.islandOf(island).earlyShare === undefined) return false;
    const { stage } = tx.state.fragments[index]!;
    if ('asked' in stage && has(stage.asked, island)) return false;
    // The island uploads now, so that its update has arrived when the other islands finish their inner steps.
    requestLateUpdates(tx, index, [island]);
    return true;
  },
  // Secure aggregation needs all participants in the same merge, so slow islands cannot upload less often.
  planPull: (tx, index, plan) =>
    plan.sum === undefined ? { ...plan, islands: islandsToAwait(tx, index, plan.islands) } : plan,
  pullTimedOut(tx, index, { sum, direct, arrived, sinceMs }, missing) {
    // If no update can be merged, all islands are asked again, so none is marked as late.
    if (sum !== undefined || !withMergeWeights(tx, arrived).some(({ weight }) => weight > 0)) return;
    // An update held for the peer-to-peer (butterfly) exchange is valid for this merge only; only uploads can be late.
    const uploading = missing.filter((name) => direct?.includes(name) !== true);
    markLate(tx, index, uploading, sinceMs);
  },
  beforeMerge(tx, index, asked, merged) {
    if (!detectsSlowDownlinks(tx.settings.outer)) return;
    handleSlowDownlinks(tx, index, new Set(asked));
    for (const { island, steps } of merged) countEmptyUpdate(tx, island, steps);
  },
  receivesResult: keepsUp,
};

/**
 * Marks the islands that missed a pull as late. This happens at the timeout, not at the merge, because their updates
 * may arrive while relays or peers still aggregate the others.
 *
 * @param missing islands that were asked for an update and have not delivered it
 */
export function markLate(tx: Transition, index: number, missing: readonly string[], sinceMs: number): void {
  if (missing.length === 0 || !allowsLateUpdates(tx.settings.outer)) return;
  const fragment = tx.state.fragments[index]!;
  const asked = { sinceMs, version: fragment.version };
  const late = allowsLateAfterTimeout(tx.settings)
    ? missing.map((name) => [name, asked] as const)
    : lateOnSlowLinks(tx, index, missing, asked);
  if (late.length > 0) tx.fragment(index, { late: mapFrom([...entriesOf(lateOf(fragment)), ...late]) });
}

/** For runs that upload full parameters: only islands whose link has turned out slow may be late. */
function lateOnSlowLinks(
  tx: Transition,
  index: number,
  missing: readonly string[],
  asked: LateUpdate,
): readonly (readonly [string, LateUpdate])[] {
  const wereThin = new Set(missing.filter((name) => tx.islandOf(name).thin !== undefined));
  return adaptUploads(tx, index, trainingIslands(tx.state)).flatMap(({ name, thin }) =>
    thin === undefined || !missing.includes(name)
      ? []
      : [[name, { ...asked, ...(wereThin.has(name) ? {} : { isWhole: true }) }] as const],
  );
}

/** Consecutive rounds without training steps that are tolerated, as a new island may have none at first. */
const MAX_EMPTY = 2;

/**
 * Counts repeated updates without steps as missed pulls. They come from an island that is pulled as soon as it has
 * downloaded the last merge, and would slow all islands to the speed of its downlink.
 *
 * @param steps the island's steps in this merge
 */
export function countEmptyUpdate(tx: Transition, name: string, steps: number): void {
  const { empty: before = 0 } = tx.islandOf(name);
  const empty = steps === 0 ? before + 1 : 0;
  const rounds = Math.floor(empty / tx.settings.outer.fragments);
  if (empty !== before) tx.island(name, { empty, ...(rounds > MAX_EMPTY ? { missed: rounds - MAX_EMPTY } : {}) });
}

/** The islands that a merge waits for. Skips those with a pending late update, and asks slow ones for a late one. */
function islandsToAwait(tx: Transition, index: number, islands: readonly Island[]): readonly Island[] {
  const followed = adaptUploads(
    tx,
    index,
    islands.filter((island) => downlinkOf(island) !== 'receiving'),
  );
  const late = lateOf(tx.state.fragments[index]!);
  const free = late.size === 0 ? followed : followed.filter(({ name }) => !has(late, name));
  const { version } = tx.state.fragments[index]!;
  const slow = free.filter(
    (island) =>
      island.earlyShare !== undefined || (allowsLateAfterTimeout(tx.settings) && !isRetryDue(island, version)),
  );
  if (slow.length === 0) return free;
  requestLateUpdates(
    tx,
    index,
    slow.map(({ name }) => name),
  );
  return free.filter((island) => !slow.includes(island));
}
