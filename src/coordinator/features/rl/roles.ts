import type { Role } from '../../../exchange/protocol/rl.ts';
import { HelioError } from '../../../util/errors.ts';
import { allIslands, islandOf } from '../../core/membership/roster.ts';
import type { RunState } from '../../core/state.ts';

/**
 * The role of an island that asks for none: learner while the run has too few, and otherwise rollout.
 *
 * @param connected the other connected learners, including those still in the handshake
 */
export function chooseRole({ islands }: RunState, name: string, connected: readonly string[], wanted: number): Role {
  // After a restart, earlier learners are not replaced by known islands, because they hold the optimizer state.
  const waitsForReturn = islandOf(islands, name)?.role === 'rollout';
  const expected = allIslands(islands).filter(
    ({ role, status, left }) =>
      role === 'learner' && (status === 'away' || (waitsForReturn && left === 'coordinator-restarted')),
  );
  const learners = new Set([...connected, ...expected.map((island) => island.name)]);
  learners.delete(name);
  return learners.size < wanted ? 'learner' : 'rollout';
}

/**
 * Learners judge rollouts, so an island cannot add itself to a full set of them. A returning learner keeps its role.
 * @throws HelioError HELIO-4003
 */
export function requireLearnerPlace(
  { islands }: RunState,
  name: string,
  connected: readonly string[],
  wanted: number,
): void {
  const working = connected.filter((other) => other !== name && islandOf(islands, other)?.status !== 'away');
  if (working.length < wanted || islandOf(islands, name)?.role === 'learner') return;
  throw new HelioError(
    'HELIO-4003',
    `The run has all the learners that it asks for (rl.learners is ${wanted}).`,
    'Join without --role learner, or stop one of the learners first.',
  );
}
