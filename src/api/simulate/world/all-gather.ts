import { pieceTimeoutMs, stragglerTimeoutMs } from '../../../island/features/butterfly/timeouts.ts';
import type { Timeline } from '../core/timeline.ts';
import type { Connection } from '../network/connection.ts';
import { type DeliveredMessage, MESSAGE_BYTES, type PeerPath } from './member.ts';

/** Size of a gather request: a base, plus an amount per piece. */
const GATHER_BYTES = 240;
const PIECE_NAME_BYTES = 172;

interface Gatherer {
  readonly connection: Connection;
  /** Whether the island has received its own piece from the coordinator, which it forwards to its peers. */
  hasPiece: boolean;
  /** The pieces that the island is waiting for; undefined until it has requested them. */
  awaited?: PendingPieces;
}

/** All-gather of one payload: the coordinator sends each island one piece, and the islands exchange the pieces. */
export class SimulatedAllGather {
  readonly #timeline: Timeline;
  readonly #pieceBytes: number;
  readonly #gatherers: readonly Gatherer[];

  /** @param bytes payload size @param holders islands that already have the payload and serve one piece each */
  constructor(
    timeline: Timeline,
    bytes: number,
    gatherers: readonly Connection[],
    holders: readonly Connection[] = [],
  ) {
    this.#timeline = timeline;
    this.#pieceBytes = Math.ceil(bytes / (gatherers.length + holders.length));
    this.#gatherers = [
      ...holders.map((connection) => ({ connection, hasPiece: true })),
      ...gatherers.map((connection) => ({ connection, hasPiece: false })),
    ];
  }

  /** @returns false if the island does not take part and needs the full payload */
  sendTo(to: PeerPath | undefined, sent: DeliveredMessage): boolean {
    const place = this.#gatherers.findLastIndex(({ connection }) => connection === to?.connection);
    const own = this.#gatherers[place];
    if (own === undefined) return false;
    const { connection } = own;
    const others = this.#gatherers.flatMap((_, other) => (other === place ? [] : [other]));
    const parts = { open: 2, arrive: (_: DeliveredMessage): void => {} };
    const settle = (): void => {
      if (--parts.open === 0) parts.arrive(sent);
    };
    connection.sendDown(GATHER_BYTES + PIECE_NAME_BYTES * this.#gatherers.length, () => {
      parts.arrive = to!.expect();
      const finish = connection.unlessBroken((missing: readonly number[]) => {
        if (missing.length === 0) settle();
        else this.#fetch(connection, missing.length, settle);
      });
      own.awaited = new PendingPieces(this.#timeline, others, this.#pieceBytes * others.length, finish);
      for (const other of others) if (this.#gatherers[other]!.hasPiece) this.#forward(other, place);
    });
    connection.sendDown(this.#pieceBytes, () => {
      own.hasPiece = true;
      settle();
      // Each island starts with a different peer, so that no island is always served last.
      const after = [...others.slice(place), ...others.slice(0, place)];
      for (const other of after) if (this.#gatherers[other]!.awaited !== undefined) this.#forward(place, other);
    });
    return true;
  }

  #forward(from: number, to: number): void {
    const [sender, receiver] = [this.#gatherers[from]!, this.#gatherers[to]!];
    receiver.awaited!.fetch(from, (arrive) => sender.connection.sendTo(receiver.connection, this.#pieceBytes, arrive));
  }

  /** Downloads missing pieces from the coordinator. */
  #fetch(connection: Connection, pieces: number, arrive: () => void): void {
    connection.sendUp(MESSAGE_BYTES * pieces, () => connection.sendDown(this.#pieceBytes * pieces, arrive));
  }
}

/** A set of pieces that an island requested from its peers, with the same timeouts as a real island. */
export class PendingPieces {
  readonly #timeline: Timeline;
  readonly #sinceMs: number;
  /** Indexes of the outstanding pieces. */
  readonly #open: Set<number>;
  /** The number of outstanding pieces at which the timeout for slow peers starts. */
  readonly #half: number;
  readonly #cancels: (() => void)[] = [];
  #over: ((missing: readonly number[]) => void) | undefined;

  /** @param bytes total size of the pieces @param over called once, with the pieces that did not arrive */
  constructor(
    timeline: Timeline,
    places: readonly number[],
    bytes: number,
    over: (missing: readonly number[]) => void,
  ) {
    this.#timeline = timeline;
    this.#sinceMs = timeline.nowMs;
    this.#open = new Set(places);
    this.#half = Math.floor(places.length / 2);
    this.#over = over;
    timeline.at(timeline.nowMs + pieceTimeoutMs(bytes), () => this.#end());
  }

  /** Starts a transfer unless the wait is over. @param send returns a function that cancels the transfer */
  fetch(place: number, send: (arrive: () => void) => () => void): void {
    if (this.#over !== undefined) this.#cancels.push(send(() => this.#arrived(place)));
  }

  #arrived(place: number): void {
    const { nowMs } = this.#timeline;
    this.#open.delete(place);
    if (this.#open.size === 0) this.#end();
    else if (this.#open.size === this.#half)
      this.#timeline.at(nowMs + stragglerTimeoutMs(nowMs - this.#sinceMs), () => this.#end());
  }

  #end(): void {
    const over = this.#over;
    this.#over = undefined;
    for (const cancel of this.#cancels.splice(0)) cancel();
    over?.([...this.#open]);
  }
}
