import type { Run } from '../../../api/schemas/runs.ts';
import { suspensionsOf } from '../../core/faults/index.ts';
import type { RunState } from '../../core/state.ts';

/** A machine that retries under new names all night would otherwise fill the page. */
const MAX_LISTED = 50;

/** The field of a run's overview and summary that lists its suspended islands, if it has any. */
export function suspensionsIn(state: RunState): { readonly suspensions?: NonNullable<Run['suspensions']> } {
  const suspensions = suspensionsOf(state)
    .toSorted(([, a], [, b]) => b.merges - a.merges || b.joinedIslands - a.joinedIslands)
    .slice(0, MAX_LISTED)
    .map(([island, { runStep, reason }]) => ({ island, step: runStep, reason }));
  return suspensions.length === 0 ? {} : { suspensions };
}
