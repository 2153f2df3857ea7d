import type { IslandMessage } from '../../exchange/protocol/messages.ts';
import { type ExplainedStatus, explainedStatus } from '../../exchange/protocol/status.ts';
import { integer } from '../../util/format.ts';
import { suspensionOf } from '../core/faults/index.ts';
import { isPicked } from '../core/membership/sampling.ts';
import { entryOf } from '../core/persistent-map.ts';
import { type Island, isOver, type RunSettings, type RunState, STANDBY } from '../core/state.ts';
import { assignedWorkOf } from '../core/work/work-ledger.ts';
import { hasUsualLink } from '../features/butterfly/merge.ts';
import { CATCHING_UP } from '../features/slow-links/backpressure.ts';

export const RUN_IS_OVER = explainedStatus('finished', 'run-is-over', 'The run is over.');

/** An island's platform. */
type Host = (IslandMessage & { readonly kind: 'hello' })['host'];

/** An island's status and its explanation, for the CLI and the dashboard. A pure function of the run's state. */
export function islandStatusOf(
  settings: RunSettings,
  state: RunState,
  island: Island,
  host: Host = 'process',
  run = 'RUN',
): ExplainedStatus {
  const { status, told, key } = island;
  const banned = key === '' ? undefined : entryOf(state.banned, key);
  // A run moved to another host without the islands' keys records a ban only under the island's name.
  if (banned !== undefined || island.left === 'offences')
    return explainedStatus('banned', 'offences', banned ?? 'repeated protocol violations');
  const suspension = suspensionOf(state, island.name);
  if (suspension !== undefined)
    return explainedStatus(
      'gone',
      'suspended',
      `At step ${integer(suspension.runStep)}, ${suspension.reason}.`,
      isOver(state.phase) ? null : `heliotrope admit ${run} ${island.name}`,
    );
  // Once the run is over, every participant counts as finished, even if it left earlier.
  if (isOver(state.phase) && island.sentAway !== true) return RUN_IS_OVER;
  switch (status) {
    case 'joining': {
      const known = island.joins > 1 ? 'connected-again' : 'new';
      return explainedStatus(
        'joining',
        known,
        'It downloads the model, reads its data, and contributes from the next merge on.',
      );
    }
    case 'training':
      return trainingStatus(settings, state, island);
    case 'away':
      if (island.rest?.isStandby === true) return STANDBY;
      // `fix` is a command shown to the host's operator. Islands are untrusted, so one that they supply is dropped.
      return told === undefined ? explainedStatus('away', 'policy', null) : { ...told, fix: null };
    case 'gone':
      return goneStatus(island, host);
  }
}

function trainingStatus(settings: RunSettings, state: RunState, island: Island): ExplainedStatus {
  const { phase, islands } = state;
  const { expectedIslands, awaitedIslands = expectedIslands, outer } = settings;
  const readyCount = `${islands.training.size} of ${awaitedIslands} islands are ready`;
  if (phase === 'gathering')
    return explainedStatus('holding', 'run-gathers', `Training begins when all are ready: ${readyCount}.`);
  if (phase === 'concluding' && state.verification === 'running')
    return explainedStatus('holding', 'run-validates', 'Training has ended, and the host is verifying the work.');
  if (phase === 'measuring' || phase === 'concluding')
    return explainedStatus('holding', 'run-validates', 'The model is being evaluated on the validation data.');
  if (phase === 'paused')
    return explainedStatus(
      'training',
      'below-quorum',
      `The next merge waits for a quorum of ${outer.quorum}; connected: ${islands.training.size}.`,
    );
  if (!isPicked({ settings, state }, 0, island.name))
    return explainedStatus(
      'holding',
      'waits-for-turn',
      'Other islands train this round. This one waits to be selected for a later round.',
    );
  if (island.downlink?.holds) return CATCHING_UP;
  if (state.work !== undefined && assignedWorkOf(state, island.name) === undefined)
    return explainedStatus(
      'holding',
      'waits-for-turn',
      'Other islands hold all remaining work. This one takes over what they do not finish.',
    );
  const due = island.due.every((at) => at !== null);
  return due
    ? explainedStatus('holding', 'waits-for-merge', `It has uploaded its update, or is about to.`)
    : explainedStatus('training', 'at-work', `Its steps count once they are merged.${describeRoute(settings, island)}`);
}

/** For a butterfly run, describes whether the island exchanges updates with peers directly. */
function describeRoute({ outer }: RunSettings, island: Island): string {
  if (outer.topology !== 'butterfly') return '';
  if (!hasUsualLink(island)) return ' It uploads through the coordinator, because its link is slower than the others’.';
  const { reach } = island;
  return reach === undefined
    ? ' It uploads through the coordinator, because no other island can reach it.'
    : ` It exchanges directly with islands ${reach === 'near' ? 'in its network' : 'that reach it'}.`;
}

const COMES_BACK: Readonly<Record<Host, string>> = {
  process: 'It continues when it comes back.',
  tab: 'It continues when that browser opens its link again.',
  cluster: 'It continues when its program is started again.',
};

function goneStatus({ left = 'left', name, sentAway }: Island, host: Host): ExplainedStatus {
  if (sentAway === true)
    return explainedStatus('gone', 'invitation-revoked', 'It joined with an invitation that was revoked.');
  if (left === 'suspended') return explainedStatus('gone', 'left', `It was readmitted. ${COMES_BACK[host]}`);
  if (left === 'reviewed') return explainedStatus('away', left, 'It has reviewed the run, and has not joined yet.');
  // A rejoin command can be suggested only for an island that runs the Heliotrope CLI.
  const runsCli = host === 'process' && (left === 'left' || left === 'lease-expired');
  return explainedStatus('gone', left, COMES_BACK[host], runsCli ? `heliotrope join LINK --name ${name}` : null);
}
