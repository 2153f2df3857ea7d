/** Says why a home trains or waits. The provider's page, `heliotrope status` and Home Assistant show the same words. */

import type { ExplainedStatus, Reason } from '../../../exchange/protocol/status.ts';
import type { IslandActivity, MarketProblem } from './live.ts';
import type { MarketAccount } from './market-account.ts';

export const ACTIVITY_STATES = ['training', 'waiting', 'paused', 'off', 'idle'] as const;

export interface Activity {
  /** `idle`: no run is joined. */
  readonly state: (typeof ACTIVITY_STATES)[number];
  readonly headline: string;
  readonly detail: string;
  /** Set while the owner or the energy policy stops the island. Its last log line is then out of date. */
  readonly isStopped?: true;
}

export interface ActivityInput {
  /** The energy policy's decision; undefined while the meters are being opened. */
  readonly standing: ExplainedStatus | undefined;
  /** Undefined while no island is running, or if it is of an earlier version. */
  readonly island: IslandActivity | undefined;
  /** `connecting`: the island has not reached its host. `market`: the machine is offered, and has no lease. */
  readonly work: 'none' | 'connecting' | 'market' | 'island';
  readonly barred?: MarketAccount['barred'];
  /** Why requests to the market fail. */
  readonly marketProblem?: MarketProblem | undefined;
}

const HEADLINES: Readonly<Record<string, string>> = {
  'no-sun': 'Waiting for solar surplus',
  'starts-soon': 'Starting soon',
  'rests-between-starts': 'Waiting before the next start',
  'quiet-hours': 'Waiting for quiet hours to end',
  'owner-active': 'Waiting until this machine is idle',
  'gpu-busy': 'Waiting until the GPU is free',
  'meter-silent': 'Waiting for a meter reading',
  'dirty-power': 'Waiting for cleaner grid power',
  'dear-power': 'Waiting for a lower electricity price',
  'no-waste': 'Waiting for curtailed solar power',
  'planned-later': 'Waiting for the scheduled hours',
  'grid-signal': "Waiting for the grid operator's limit to end",
  'grid-outage': 'Waiting because of a grid outage',
  'on-battery': 'Waiting until this machine is plugged in',
  'data-budget': 'Waiting for more data allowance',
  'probes-soon': 'Waiting to test for curtailed solar power',
  'too-hot': 'Waiting to cool down',
} satisfies Partial<Record<Reason, string>>;

export function activityOf({ standing, island, work, barred, marketProblem }: ActivityInput): Activity {
  const why = standing?.next?.what ?? '';
  if (standing?.reason === 'paused-by-owner')
    return { state: 'paused', headline: 'Paused', detail: why, isStopped: true };
  if (standing?.reason === 'switched-off')
    return { state: 'off', headline: 'Training is off', detail: why, isStopped: true };
  if (work === 'market' && marketProblem?.isUnreachable === true)
    return waiting('Connecting to the market', `${marketProblem.what} The provider retries until the market responds.`);
  if (work === 'market' && barred?.state === 'benched')
    return waiting('Jobs keep failing on this machine', barred.text);
  if (work === 'market' && barred !== undefined)
    return waiting(
      barred.state === 'waiting' ? 'Waiting for approval' : 'The operator has stopped this machine',
      barred.text,
    );
  if (work === 'market' && marketProblem !== undefined)
    return waiting('Requests to the market fail', `${marketProblem.what} The provider keeps retrying.`);
  const isAllowed = standing?.state === 'training';
  if (work !== 'island') {
    const mayTrain = isAllowed || standing?.reason === 'starts-soon';
    const energy =
      standing === undefined ? '' : mayTrain ? ' Your energy rules allow training now.' : ` Energy rules: ${why}`;
    if (work === 'none')
      return { state: 'idle', headline: 'No run joined', detail: `Join a run or a market to start.${energy}` };
    if (work === 'connecting')
      return waiting('Connecting to the host', `The island retries until the host responds.${energy}`);
    // A job would not start while the owner's rules block training, so the headline names the rule.
    return standing === undefined || mayTrain
      ? waiting(
          'Waiting for a job',
          `Training starts when a member of the community has a job for this machine.${energy}`,
        )
      : waiting(
          HEADLINES[standing.reason] ?? 'Waiting',
          `${why} Training also needs a job from a member of the community.`.trimStart(),
        );
  }
  if (island?.awaitsApproval === true && island.link !== 'lost')
    return waiting('Waiting for approval', 'Training starts when the host has approved this machine.');
  if (!isAllowed) return { ...waiting(HEADLINES[standing?.reason ?? ''] ?? 'Waiting', why), isStopped: true };
  if (island?.obstacle !== undefined) return waiting('Preparing to train', island.obstacle);
  if (island?.isRunPaused === true)
    return waiting('The host paused this run', 'Training continues when the host resumes it.');
  if (island === undefined || island.isTraining) {
    const away = island?.link === 'lost' ? ' The host is unreachable; the island keeps retrying.' : '';
    return { state: 'training', headline: 'Training', detail: `${why}${away}` };
  }
  if (island.link === 'lost') return waiting('Connecting to the host', 'The island retries until the host responds.');
  return island.engine === undefined || island.link === 'joining'
    ? waiting('Preparing to train', 'The island is loading the model and its data.')
    : waiting('Waiting for the run', 'The island is ready. Training starts when the host has work for it.');
}

const waiting = (headline: string, detail: string): Activity => ({ state: 'waiting', headline, detail });
