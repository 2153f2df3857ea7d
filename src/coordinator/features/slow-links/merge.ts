import { askLate, lateOf, mayBeLate, mayComeLate } from '../../core/late-updates.ts';
import { entriesOf, has, mapFrom } from '../../core/persistent-map.ts';
import { isHopeful } from '../../core/pull.ts';
import { training } from '../../core/schedule.ts';
import type { Island, LateUpdate } from '../../core/state.ts';
import type { MergeHooks, Transition } from '../../core/transition.ts';
import { weighed } from '../../core/weights.ts';
import { followLinks } from './adaptive-compression.ts';
import { keepsUp } from './backpressure.ts';
import { askSlow, downlinkOf, mayBeSlow } from './slow-downlinks.ts';

/** Keeps islands with slow links from delaying merges: they upload less, upload late, or skip broadcasts. */
export const slowLinkHooks: MergeHooks = {
  takeDue(step, index, island) {
    if (step.islandOf(island).earlyShare === undefined) return false;
    const { stage } = step.state.fragments[index]!;
    if ('asked' in stage && has(stage.asked, island)) return false;
    // Its upload starts now, so that it has arrived when the others are due.
    askLate(step, index, [island]);
    return true;
  },
  // A secure sum needs all its participants in the same merge.
  planPull: (step, index, plan) =>
    plan.sum === undefined ? { ...plan, islands: islandsToAwait(step, index, plan.islands) } : plan,
  pullTimedOut(step, index, { sum, direct, arrived, sinceMs }, missing) {
    // If nothing is merged, all islands are pulled again.
    if (sum !== undefined || !weighed(step, arrived).some(({ weight }) => weight > 0)) return;
    // A butterfly offer is valid for this merge only, so only uploads can be late.
    const uploading = missing.filter((name) => direct?.includes(name) !== true);
    turnOutLate(step, index, uploading, sinceMs);
  },
  beforeMerge(step, index, asked, merged) {
    if (!mayBeSlow(step.settings.outer)) return;
    askSlow(step, index, new Set(asked));
    for (const { island, steps } of merged) countEmpty(step, island, steps);
  },
  receivesResult: keepsUp,
};

/**
 * Marks the islands that missed a pull as late. This happens at the timeout, not at the merge, because their updates
 * may arrive while relays or peers still aggregate the others.
 *
 * @param missing islands that were asked for an update and have not delivered it
 */
export function turnOutLate(step: Transition, index: number, missing: readonly string[], sinceMs: number): void {
  if (missing.length === 0 || !mayBeLate(step.settings.outer)) return;
  const fragment = step.state.fragments[index]!;
  const asked = { sinceMs, version: fragment.version };
  const late = mayComeLate(step.settings)
    ? missing.map((name) => [name, asked] as const)
    : lateOnSlowLinks(step, index, missing, asked);
  if (late.length > 0) step.fragment(index, { late: mapFrom([...entriesOf(lateOf(fragment)), ...late]) });
}

/** For runs that upload full parameters: only islands whose link has turned out slow may be late. */
function lateOnSlowLinks(
  step: Transition,
  index: number,
  missing: readonly string[],
  asked: LateUpdate,
): readonly (readonly [string, LateUpdate])[] {
  const wereThin = new Set(missing.filter((name) => step.islandOf(name).thin !== undefined));
  return followLinks(step, index, training(step.state)).flatMap(({ name, thin }) =>
    thin === undefined || !missing.includes(name)
      ? []
      : [[name, { ...asked, ...(wereThin.has(name) ? {} : { isWhole: true }) }] as const],
  );
}

/** A new island may have no steps in its first rounds. */
const MOST_EMPTY = 2;

/**
 * Counts repeated updates without steps as missed pulls. They come from an island that is pulled as soon as it has
 * downloaded the last merge, and would slow all islands to the speed of its downlink.
 *
 * @param steps the island's steps in this merge
 */
export function countEmpty(step: Transition, name: string, steps: number): void {
  const { empty: before = 0 } = step.islandOf(name);
  const empty = steps === 0 ? before + 1 : 0;
  const rounds = Math.floor(empty / step.settings.outer.fragments);
  if (empty !== before) step.island(name, { empty, ...(rounds > MOST_EMPTY ? { missed: rounds - MOST_EMPTY } : {}) });
}

/**
 * The islands that the merge waits for. Skips those with a pending late update, and asks slow ones for a late update
 * instead.
 */
function islandsToAwait(step: Transition, index: number, islands: readonly Island[]): readonly Island[] {
  const followed = followLinks(
    step,
    index,
    islands.filter((island) => downlinkOf(island) !== 'receiving'),
  );
  const late = lateOf(step.state.fragments[index]!);
  const free = late.size === 0 ? followed : followed.filter(({ name }) => !has(late, name));
  const { version } = step.state.fragments[index]!;
  const slow = free.filter(
    (island) => island.earlyShare !== undefined || (mayComeLate(step.settings) && !isHopeful(island, version)),
  );
  if (slow.length === 0) return free;
  askLate(
    step,
    index,
    slow.map(({ name }) => name),
  );
  return free.filter((island) => !slow.includes(island));
}
