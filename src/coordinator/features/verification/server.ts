import { ANSWER_PART_BYTES } from '../../../exchange/protocol/step-checks.ts';
import { HelioError } from '../../../util/errors.ts';
import { islandOf } from '../../core/membership/roster.ts';
import type { FeatureContext } from '../../server/context.ts';
import type { ServerFeature } from '../../server/feature.ts';
import type { Peer } from '../../server/peer.ts';
import { isVerified } from '../../server/work-checks.ts';

/** Connects the host's `StepChecks` to the commitments, answers, updates and merges of rented islands. */
export function stepChecksFeature({ options, state, take, peer: peerOf, receipts }: FeatureContext): ServerFeature {
  const { checks, aggregation, job, settings, store } = options;
  const steps = checks?.steps;
  if (steps === undefined) return {};
  const commits = ({ key }: Peer, island: string): boolean =>
    isVerified(checks, key, islandOf(state().islands, island)?.invitation ?? null);
  steps.attach({
    send: (island, message) => peerOf(island)?.channel.send(message),
    // A ban may follow from a step of the state machine, which must end first.
    ban: (island, reason) => Promise.resolve().then(() => take({ kind: 'offended', island, reason, bans: true })),
    sample: (indices) => aggregation.sample(0, indices),
    async mergedTokens() {
      const tokens = new Map<string, number>();
      await receipts.settled();
      for await (const page of store.allReceipts())
        for (const { receipt } of page) tokens.set(receipt.key, (tokens.get(receipt.key) ?? 0) + receipt.tokens);
      return tokens;
    },
  });
  return {
    inspectHello(_, { capabilities }, mustCommit) {
      if (!mustCommit || capabilities.includes('step-checks')) return;
      throw new HelioError(
        'HELIO-4006',
        'This host checks the steps of rented islands, and this island cannot commit to them.',
        'Start it again with `heliotrope join`.',
      );
    },
    messages: {
      commitments: (_, island, message) => steps.onCommitments(island, message),
      unanswerable: (_, island, { id }) => steps.onUnanswerable(island, id),
    },
    uploads: {
      answer: {
        maxBytes: () => ANSWER_PART_BYTES,
        accepts: (peer, part) => steps.acceptsAnswer(peer.name ?? '', part),
        receive: (_, island, part, { payload }) => steps.onAnswerPart(island, part, payload),
      },
    },
    welcome(message, peer, { name: island, invitation, shard }) {
      if (!isVerified(checks, peer.key, invitation)) return message;
      steps.onJoined({ island, key: peer.key, invitation: invitation!, shard: shard % job.islands });
      return { ...message, commits: true };
    },
    onPlace: (peer, island, place) => (commits(peer, island) ? steps.onPlace(island, place) : undefined),
    inspectUpdate(peer, island, { version, steps: count, tokens, form, codec }, { payload, hash }) {
      // A newly joined island is asked for an update with the others, but has no steps to verify.
      if (count === 0 || form === 'masked' || !commits(peer, island)) return undefined;
      if (codec !== settings.outer.upCodec)
        return `its work is verified, which requires the codec ${settings.outer.upCodec}, not ${codec}`;
      return steps.inspect(island, { version, steps: count, tokens, hash }, { form, codec, payload });
    },
    onRecord(record) {
      if (record.kind !== 'merge') return;
      const paid = record.contributions.filter(({ weight }) => weight > 0);
      steps.onMerged(paid.map((each) => ({ ...each, key: islandOf(state().islands, each.island)?.key ?? '' })));
    },
    onIslandLeft: (island) => steps.onLeft(island),
  };
}
