import type { FragmentClock } from './fragment-clock.ts';
import type { Turn } from './turn.ts';

/**
 * Islands behind a relay can average their parameters several times per round over their fast local links (hierarchical
 * local SGD, Lin et al., arXiv 1808.07217, section 5). The round's step count, base and final upload are unaffected, so
 * the coordinator is not involved.
 */

/**
 * The index of the regional merge due at this step, if any. The `merges` are evenly spaced, and the last is the
 * coordinator's.
 */
export function partAt({ steps, stepsUntilDue }: FragmentClock, merges: number): number | undefined {
  for (let part = 1; part < merges; part++)
    if (steps === Math.round((part * stepsUntilDue) / merges)) return steps === 0 ? undefined : part;
  return undefined;
}

/** After a step, sends the parameters to the relay if a regional merge is due. Training continues. */
export function meetRegion(turn: Turn): void {
  const { link, regionMerges, clocks } = turn.state;
  if (link !== 'joined' || regionMerges < 2) return;
  for (const [fragment, clock] of clocks.entries()) {
    const part = partAt(clock, regionMerges);
    if (part === undefined || clock.handedIn !== null) continue;
    const { version, tokens } = clock;
    turn.effect({ kind: 'meet', content: { kind: 'regional', fragment, version, part, tokens } });
  }
}

/** Applies a regional average if its round is still in progress. Steps taken meanwhile are kept on top of it. */
export function met(turn: Turn, fragment: number, version: number): void {
  const clock = turn.state.clocks[fragment];
  if (clock?.version === version && clock.handedIn === null)
    turn.effect({ kind: 'average', fragment, place: turn.state.place });
}
