import type { Gather, PeerAddress } from '../../../exchange/protocol/butterfly.ts';
import type { Packed } from '../../../exchange/protocol/frame.ts';
import { contentHash } from '../../../exchange/protocol/hash.ts';
import type { Peer } from '../../server/peer.ts';

export interface AllGatherMember {
  readonly peer: Peer;
  readonly holder: PeerAddress;
}

/** Maximum number of peers from which a joining island downloads a fragment. */
export const MAX_HOLDERS = 15;

/**
 * Distributes one payload peer to peer. For a merge result, each island gets one piece from the coordinator and the
 * rest from its peers (all-gather), so the coordinator sends the payload only once. A joining island gets one piece
 * from the coordinator and the rest from islands that have the fragment.
 */
export class AllGather {
  readonly #request: Omit<Gather, 'pieces'>;
  readonly #pieces: readonly Packed[];
  readonly #gatherers: readonly AllGatherMember[];

  private constructor(
    request: Omit<Gather, 'pieces'>,
    pieces: readonly Packed[],
    gatherers: readonly AllGatherMember[],
  ) {
    this.#request = request;
    this.#pieces = pieces;
    this.#gatherers = gatherers;
  }

  /** @param gatherers the receivers or, if `held` is set, the islands that already have the payload */
  static async of(
    { content, payload, hash }: Packed,
    gatherers: readonly AllGatherMember[],
    held?: Gather['held'],
  ): Promise<AllGather> {
    const parts = gatherers.length + (held === undefined ? 0 : 1);
    const pieceBytes = Math.max(1, Math.ceil(payload.length / parts));
    const cut = Array.from({ length: Math.ceil(payload.length / pieceBytes) }, (_, i) =>
      payload.subarray(i * pieceBytes, (i + 1) * pieceBytes),
    );
    const pieces = await Promise.all(
      cut.map(async (part) => ({
        content: { kind: 'piece' } as const,
        payload: part,
        hash: await contentHash(part),
      })),
    );
    const request = { kind: 'gather', content, bytes: payload.length, hash, pieceBytes } as const;
    return new AllGather(held === undefined ? request : { ...request, held }, pieces, gatherers);
  }

  /** Starts a peer's all-gather. @returns false if the peer takes no part, and needs the whole payload */
  sendTo(peer: Peer | undefined): boolean {
    const index = this.#gatherers.findIndex((each) => each.peer === peer);
    if (peer === undefined || index < 0) return false;
    this.#send(peer, index);
    return true;
  }

  /** Sends a joining island the last piece, and the peers from which to fetch the others. */
  sendToNewcomer(peer: Peer): void {
    this.#send(peer, this.#gatherers.length);
  }

  #send({ channel, socket }: Peer, index: number): void {
    const pieces = this.#pieces.map(({ hash }, i) => ({ hash, from: i === index ? null : this.#gatherers[i]!.holder }));
    channel.send({ ...this.#request, pieces });
    const own = this.#pieces[index];
    // A failed transfer closes the connection.
    if (own !== undefined) channel.transfer(own).catch(() => socket.terminate());
  }

  pieceOf(hash: string): Packed | undefined {
    return this.#pieces.find((piece) => piece.hash === hash);
  }
}
