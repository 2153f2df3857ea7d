import { DATA_PATH } from '../../../exchange/protocol/delivery.ts';
import type { Role } from '../../../exchange/protocol/rl.ts';
import { HelioError } from '../../../util/errors.ts';
import { islandOf } from '../../core/membership/roster.ts';
import type { FeatureContext } from '../../server/context.ts';
import type { ServerFeature } from '../../server/feature.ts';
import type { Hello, Peer } from '../../server/peer.ts';
import { chooseRole, requireLearnerPlace } from './roles.ts';
import { RolloutDispatcher } from './server-dispatcher.ts';

/**
 * Reinforcement learning. Learners are ordinary islands whose batches come from here. Rollout islands receive every
 * merge, but the core neither waits for them nor pulls them (`takesPart` in `core/membership/roster.ts`).
 *
 * ```text
 * prompts → rollout island → reward → RolloutBuffer → learner → verdicts → TrackRecord (receipts, bans)
 *                 ↑                                      │ update
 *                 └──────── policy version ←──── merge ←─┘
 * ```
 */
export function rlFeature(context: FeatureContext): ServerFeature {
  const { options, peers, state } = context;
  const { rl: task } = options;
  if (task === undefined) return {};
  const dispatcher = new RolloutDispatcher(context, task);
  const connected = (role: Role): readonly string[] =>
    [...peers.islands].filter((name) => peers.of(name)?.role === role);

  return {
    inspectHello(peer, hello) {
      requireSupport(peer, hello);
      if (hello.role === 'learner')
        requireLearnerPlace(state(), hello.island, connected('learner'), task.settings.learners);
      peer.role = hello.role ?? chooseRole(state(), hello.island, connected('learner'), task.settings.learners);
    },
    // The prompts file holds the answers, so the run serves no data. Islands with a role never open this offer.
    welcome: (message, { role }) => ({
      ...message,
      role,
      data: { kind: 'delivered', path: DATA_PATH, token: 'no-data-in-this-run' },
    }),
    messages: {
      'rl-request': (peer, island, request) => dispatcher.request(peer, island, request),
      'rl-rollouts': (peer, island, rollouts) => dispatcher.receive(peer, island, rollouts),
      'rl-verdicts': (_, island, verdicts) => dispatcher.judge(island, verdicts),
    },
    onRecord(record) {
      if (record.kind === 'island' && record.status !== 'training') dispatcher.release(record.island);
      if (record.kind !== 'phase' || record.phase !== 'training') return;
      // The core starts only the islands that take part in rounds.
      for (const name of connected('rollout'))
        if (islandOf(state().islands, name)?.status === 'training') peers.of(name)!.channel.send({ kind: 'start' });
    },
    onMerged: () => dispatcher.merged(),
    onRunEnded: () => dispatcher.issueReceipts(),
    tick: () => dispatcher.tick(),
    close: () => dispatcher.close(),
  };
}

function requireSupport({ relay }: Peer, { capabilities, host, island }: Hello): void {
  if (!capabilities.includes('rl'))
    throw new HelioError(
      'HELIO-4006',
      `This run uses reinforcement learning, which ${host === 'tab' ? 'a browser tab' : "this island's software"} does not support. The island can still join other runs.`,
      'Join with `heliotrope join`, in the version that the host has.',
    );
  if (relay !== undefined)
    throw new HelioError(
      'HELIO-4013',
      `This run uses reinforcement learning, which ${island} cannot join through a relay.`,
      'The island joins the run directly instead.',
    );
}
