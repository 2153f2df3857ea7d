import type { Gather, Holder } from '../../protocol/butterfly.ts';
import type { Packed } from '../../protocol/frame.ts';
import { contentHash } from '../../protocol/hash.ts';
import type { Peer } from './peer.ts';

/** An island that gets a payload together with others. */
export interface Gatherer {
  readonly peer: Peer;
  readonly holder: Holder;
}

/** Islands that one that comes has a fragment from. */
export const MOST_HOLDERS = 15;

/**
 * One payload that several islands put together. Of what was merged each is sent one piece, and has the others from the others (all-gather): so it leaves the coordinator
 * once, for however many. One that comes has a fragment from those that have it already, and one piece from the coordinator.
 */
export class Gathering {
  readonly #question: Omit<Gather, 'pieces'>;
  readonly #pieces: readonly Packed[];
  readonly #gatherers: readonly Gatherer[];

  private constructor(question: Omit<Gather, 'pieces'>, pieces: readonly Packed[], gatherers: readonly Gatherer[]) {
    this.#question = question;
    this.#pieces = pieces;
    this.#gatherers = gatherers;
  }

  /** @param gatherers who gets it, or, where it is `held`, who has it */
  static async of(
    { content, payload, hash }: Packed,
    gatherers: readonly Gatherer[],
    held?: Gather['held'],
  ): Promise<Gathering> {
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
    const question = { kind: 'gather', content, bytes: payload.length, hash, pieceBytes } as const;
    return new Gathering(held === undefined ? question : { ...question, held }, pieces, gatherers);
  }

  /** @returns false for one that does not gather: it is sent the whole */
  sendTo(peer: Peer | undefined): boolean {
    const place = this.#gatherers.findIndex((each) => each.peer === peer);
    if (peer === undefined || place < 0) return false;
    this.#send(peer, place);
    return true;
  }

  /** To one that comes: those that have it have a part each, and the last one comes from the coordinator. */
  sendToNewcomer(peer: Peer): void {
    this.#send(peer, this.#gatherers.length);
  }

  #send({ channel, socket }: Peer, place: number): void {
    const pieces = this.#pieces.map(({ hash }, i) => ({ hash, from: i === place ? null : this.#gatherers[i]!.holder }));
    channel.send({ ...this.#question, pieces });
    const own = this.#pieces[place];
    // Of an error the connection hears, which closes.
    if (own !== undefined) channel.transfer(own).catch(() => socket.terminate());
  }

  pieceOf(hash: string): Packed | undefined {
    return this.#pieces.find((piece) => piece.hash === hash);
  }
}
