import type { Connection } from '../connection.ts';
import { type DirectWay, MESSAGE_BYTES, type Sent } from '../member.ts';
import type { Timeline } from '../timeline.ts';
import { Awaited } from './awaited.ts';

/** A question in which pieces are named, and what each piece adds to it. */
const QUESTION_BYTES = 240;
const NAMED_BYTES = 172;

interface Gatherer {
  readonly connection: Connection;
  /** Whether the piece that it hands on is here. */
  hasPiece: boolean;
  /** What it waits for; undefined as long as it has not asked. */
  awaited?: Awaited;
}

/** One payload that several islands put together (all-gather): the coordinator sends each of them a piece, and they hand those on. */
export class Gathering {
  readonly #timeline: Timeline;
  readonly #pieceBytes: number;
  readonly #gatherers: readonly Gatherer[];

  /** @param bytes of the payload @param holders who has it already, and gives others a piece */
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

  /** @returns false for who does not gather: it is sent the whole */
  sendTo(to: DirectWay | undefined, sent: Sent): boolean {
    const place = this.#gatherers.findLastIndex(({ connection }) => connection === to?.connection);
    const own = this.#gatherers[place];
    if (own === undefined) return false;
    const { connection } = own;
    const others = this.#gatherers.flatMap((_, other) => (other === place ? [] : [other]));
    const parts = { open: 2, arrive: (_: Sent): void => {} };
    const settle = (): void => {
      if (--parts.open === 0) parts.arrive(sent);
    };
    connection.sendDown(QUESTION_BYTES + NAMED_BYTES * this.#gatherers.length, () => {
      parts.arrive = to!.expect();
      const finish = connection.unlessBroken((missing: readonly number[]) => {
        if (missing.length === 0) settle();
        else this.#fetch(connection, missing.length, settle);
      });
      own.awaited = new Awaited(this.#timeline, others, this.#pieceBytes * others.length, finish);
      for (const other of others) if (this.#gatherers[other]!.hasPiece) this.#handOn(other, place);
    });
    connection.sendDown(this.#pieceBytes, () => {
      own.hasPiece = true;
      settle();
      // Each begins with another, so that nobody is last everywhere.
      const after = [...others.slice(place), ...others.slice(0, place)];
      for (const other of after) if (this.#gatherers[other]!.awaited !== undefined) this.#handOn(place, other);
    });
    return true;
  }

  #handOn(from: number, to: number): void {
    const [giver, taker] = [this.#gatherers[from]!, this.#gatherers[to]!];
    taker.awaited!.fetch(from, (arrive) => giver.connection.sendTo(taker.connection, this.#pieceBytes, arrive));
  }

  /** What nobody has given the coordinator has. */
  #fetch(connection: Connection, pieces: number, arrive: () => void): void {
    connection.sendUp(MESSAGE_BYTES * pieces, () => connection.sendDown(this.#pieceBytes * pieces, arrive));
  }
}
