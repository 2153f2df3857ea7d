import { maxInnerSteps } from '../../../outer/settings.ts';
import type { Transfer } from '../../../protocol/frame.ts';
import { islandOf } from '../../core/membership/roster.ts';
import { shardOf } from '../../core/membership/shards.ts';
import type { FeatureContext } from '../../server/context.ts';
import type { ServerFeature } from '../../server/feature.ts';
import type { Peer } from '../../server/peer.ts';
import { checkMethodOf, type OptimizerStateAnswer } from '../../server/work-checks.ts';

/** Maximum size of a verified round, as a multiple of the inner steps. Matches the maximum speedup in `claims.ts`. */
export const MAX_VERIFIED_ROUNDS = 64;

/** Passes a sample of untrusted islands' updates to the host's `WorkChecks`, which recomputes them. */
export function verificationFeature({ options, state, take }: FeatureContext): ServerFeature {
  const { checks, aggregation, job, settings } = options;
  const requests = new OptimizerStateRequests(aggregation.fragments.reduce((sum, { elements }) => sum + elements, 0));
  return {
    uploads: {
      moments: {
        maxBytes: () => requests.mostBytes,
        accepts: (peer) => requests.begins(peer),
        receive: (_peer, island, _header, transfer) => requests.take(island, transfer),
      },
    },
    welcome: (message, peer, { invitation }) =>
      checkMethodOf(checks, peer, invitation) === 'rounds' ? { ...message, checked: true } : message,
    inspectUpdate(peer, island, { fragment, version, round, steps, tokens, form, codec, work }, { payload, hash }) {
      // A newly joined island is asked for an update with the others, but has no steps to verify.
      if (checks === undefined || steps === 0) return undefined;
      const known = islandOf(state().islands, island)!;
      const { invitation } = known;
      if (!checks.isChecked(invitation) || checkMethodOf(checks, peer, invitation) !== 'rounds') return undefined;
      // Earlier versions take the same steps on the same data, as resuming their runs requires, so they are verified too.
      if (work === undefined)
        return 'its work is verified by recomputation, which requires a full island that commits to each round';
      // Reject an update in another codec: coarser quantization could hide work that was not done.
      if (codec !== settings.outer.upCodec)
        return `its work is verified, which requires the codec ${settings.outer.upCodec}, not ${codec}`;
      const maxSteps =
        MAX_VERIFIED_ROUNDS * Math.max(maxInnerSteps(settings.outer), state().fragments[fragment]!.maxSteps ?? 0);
      if (steps > maxSteps)
        return `its work is verified, which allows at most ${maxSteps} steps per round, not ${steps}`;
      if (!checks.picks({ key: peer.key, tokens }, invitation) || form === 'masked') return undefined;
      // The original buffer is transferred to the aggregation thread.
      const update = { form, codec, payload: payload.slice() };
      return () =>
        checks.check({
          island,
          key: peer.key,
          device: peer.machine?.device,
          shard: shardOf(known, job.islands),
          readsFixedShard: known.follows === undefined,
          // The merge is still pending, so the current global parameters are those from which the island trained.
          parameters: aggregation.whole(fragment),
          version,
          runStep: state().fragments[fragment]!.runStep,
          round,
          steps,
          tokens,
          update,
          hash,
          work,
          moments: () => requests.ask(peer, island, work.moments),
          refute: (reason) => take({ kind: 'offended', island, reason, bans: true }),
        });
    },
    onIslandLeft: (island) => requests.forget(island),
  };
}

/** Timeout for the optimizer state, which queues behind other uploads: a fixed time plus transfer at this bandwidth. */
const ANSWER_TIMEOUT_MS = 120_000;
const BITS_PER_S = 4e6;
/** Size limit of the optimizer state: two float32 moments per parameter, plus metadata. */
const BYTES_PER_ELEMENT = 8;
const METADATA_BYTES = 4_096;

/** Pending requests for islands' optimizer state. Unrequested uploads are ignored. */
export class OptimizerStateRequests {
  readonly #maxBytes: number;
  /** Requests for optimizer state, by island and hash: on a slow link, several can be pending. */
  readonly #asked = new Map<string, Map<string, (shown: OptimizerStateAnswer) => void>>();

  /** @param elements the number of trained parameters */
  constructor(elements: number) {
    this.#maxBytes = BYTES_PER_ELEMENT * elements + METADATA_BYTES;
  }

  ask(peer: Peer, island: string, hash: string): Promise<OptimizerStateAnswer> {
    if (peer.socket.readyState !== peer.socket.OPEN) return Promise.resolve('cut-off');
    const { promise, resolve } = Promise.withResolvers<OptimizerStateAnswer>();
    const asked = this.#asked.get(island) ?? new Map<string, (shown: OptimizerStateAnswer) => void>();
    this.#asked.set(island, asked);
    const maxMs = ANSWER_TIMEOUT_MS + (8_000 * this.#maxBytes) / BITS_PER_S;
    const timer = setTimeout(() => answer('not-shown'), maxMs).unref();
    const answer = (shown: OptimizerStateAnswer): void => {
      clearTimeout(timer);
      asked.delete(hash);
      resolve(shown);
    };
    asked.get(hash)?.('not-shown');
    asked.set(hash, answer);
    peer.channel.send({ kind: 'show-moments', hash });
    return promise;
  }

  /** Whether the peer was asked for its optimizer state, so that its upload may be buffered. */
  begins({ name }: Peer): boolean {
    return name !== undefined && (this.#asked.get(name)?.size ?? 0) > 0;
  }

  get mostBytes(): number {
    return this.#maxBytes;
  }

  take(island: string, { hash, payload }: Transfer): void {
    this.#asked.get(island)?.get(hash)?.(payload);
  }

  /** Fails the pending requests of a disconnected island. */
  forget(island: string): void {
    for (const answer of [...(this.#asked.get(island)?.values() ?? [])]) answer('cut-off');
    this.#asked.delete(island);
  }
}
