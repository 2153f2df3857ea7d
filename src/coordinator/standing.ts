import { stepText } from '../protocol/endless.ts';
import type { IslandMessage } from '../protocol/messages.ts';
import { type Standing, standing } from '../protocol/standing.ts';
import { CATCHES_UP } from './backpressure.ts';
import { entryOf } from './persistent-map.ts';
import { hasUsualLink } from './reduce-scatter.ts';
import { isPicked } from './sampling.ts';
import type { Island, RunSettings, RunState } from './state.ts';
import { isOver, nextMergeStepOf, runStepOf } from './state-machine.ts';

export const RUN_IS_OVER = standing('finished', 'run-is-over', 'The run is over.');

/** What an island runs in. */
type Host = (IslandMessage & { readonly kind: 'hello' })['host'];

/** An island's state and its reason, for people who look at the run: pure, from the run's state alone. */
export function standingOf(settings: RunSettings, state: RunState, island: Island, host: Host = 'process'): Standing {
  const { status, told, key } = island;
  const banned = key === '' ? undefined : entryOf(state.banned, key);
  // Of a run that was moved without keys the name alone is left.
  if (banned !== undefined || island.left === 'offences')
    return standing('banned', 'offences', banned ?? 'what no honest island does');
  // Whoever took part has finished, whether it is still connected or left long ago.
  if (isOver(state.phase) && island.sentAway !== true) return RUN_IS_OVER;
  switch (status) {
    case 'joining': {
      const known = island.joins > 1 ? 'connected-again' : 'new';
      return standing('joining', known, 'It is sent the model, reads its data, and trains from the next merge on.');
    }
    case 'training':
      return atWork(settings, state, island);
    case 'away':
      // An island must not suggest commands to the host.
      return told === undefined ? standing('away', 'policy', null) : { ...told, fix: null };
    case 'gone':
      return goneFor(island, host);
  }
}

function atWork(settings: RunSettings, state: RunState, island: Island): Standing {
  const { phase, islands } = state;
  const { expectedIslands, awaitedIslands = expectedIslands, outer, steps } = settings;
  const there = `${islands.training.size} of ${awaitedIslands} islands are ready`;
  if (phase === 'gathering') return standing('holding', 'run-gathers', `Training begins when all are ready: ${there}.`);
  if (phase === 'measuring' || phase === 'concluding')
    return standing('holding', 'run-validates', 'The model is being measured on held-out data.');
  if (phase === 'paused')
    return standing(
      'training',
      'below-quorum',
      `The next merge waits for a quorum of ${outer.quorum}; connected: ${islands.training.size}.`,
    );
  if (!isPicked({ settings, state }, 0, island.name))
    return standing('holding', 'waits-for-turn', 'Other islands train this round. It is picked for one of the next.');
  if (island.downlink?.holds) return CATCHES_UP;
  const due = island.due.every((at) => at !== null);
  const at = nextMergeStepOf(state);
  return due
    ? standing(
        'holding',
        'waits-for-merge',
        `It has sent its contribution, or is about to. The merge is at ${stepText(at, steps)}.`,
      )
    : standing(
        'training',
        'at-work',
        `Its next merge is at ${stepText(at, steps)}; the run is at ${runStepOf(state).toLocaleString('en-US')}.${wayOf(settings, island)}`,
      );
}

/** Where islands exchange directly: whether this one does. */
function wayOf({ outer }: RunSettings, island: Island): string {
  if (outer.topology !== 'butterfly') return '';
  if (!hasUsualLink(island)) return ' It exchanges by the coordinator: its link is thinner than the others’.';
  const { reach } = island;
  return reach === undefined
    ? ' It exchanges by the coordinator: no other island reaches it.'
    : ` It exchanges directly with islands ${reach === 'near' ? 'in its network' : 'that reach it'}.`;
}

const COMES_BACK: Readonly<Record<Host, string>> = {
  process: 'It continues when it comes back.',
  tab: 'It continues when that browser opens its link again.',
  cluster: 'It continues when its program is started again.',
};

function goneFor({ left = 'left', name, sentAway }: Island, host: Host): Standing {
  if (sentAway === true)
    return standing('gone', 'invitation-revoked', 'It joined with an invitation that was revoked.');
  if (left === 'reviewed') return standing('away', left, 'It has reviewed the run, and has not joined yet.');
  // What brings it back is a command on its machine, where it is a command of ours.
  const isOurs = host === 'process' && (left === 'left' || left === 'lease-expired');
  return standing('gone', left, COMES_BACK[host], isOurs ? `heliotrope join LINK --name ${name}` : null);
}
