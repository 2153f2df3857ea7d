import type { Hop } from '../../coordinator/core/download-time.ts';
import { BusyTime } from './busy-time.ts';
import type { Path } from './description.ts';
import { lossyBitsPerS } from './lossy.ts';
import type { Pipe } from './pipe.ts';
import { Reception } from './reception.ts';
import { type Passage, Stream } from './stream.ts';
import type { Timeline } from './timeline.ts';

/** Both directions of a link. */
export interface Link {
  readonly up: Pipe;
  readonly down: Pipe;
}

export interface Traffic {
  readonly sentBytes: number;
  readonly receivedBytes: number;
}

/** Between a coordinator and one of those that dial it: whatever travels takes its time, and is counted. */
export class Connection {
  readonly #timeline: Timeline;
  readonly #own: Link;
  readonly #roundTripMs: number;
  readonly #packetLoss: number;
  /** How often it broke. */
  #breaks = 0;
  /** With the coordinator. */
  readonly #up: Stream;
  readonly #down: Stream;
  #reception = new Reception();
  /** In either direction, whoever is at the other end. */
  readonly #busy = new BusyTime();
  /** With other islands: what is over, and how each that is on its way is ended. */
  readonly #direct = { sentBytes: 0, receivedBytes: 0 };
  readonly #directEnds = new Set<() => void>();

  /** @param own link of who dialled @param host link of the coordinator, which sends up what others get down */
  constructor(timeline: Timeline, own: Link, host: Link, { roundTripMs, packetLoss = 0 }: Path) {
    const mostBitsPerS = lossyBitsPerS(roundTripMs, packetLoss);
    this.#timeline = timeline;
    this.#own = own;
    this.#up = new Stream(timeline, [own.up, host.down], mostBitsPerS);
    this.#down = new Stream(timeline, [host.up, own.down], mostBitsPerS);
    this.#roundTripMs = roundTripMs;
    this.#packetLoss = packetLoss;
  }

  /** Of what the coordinator sends. */
  hops(): readonly Hop[] {
    return [this.#reception.at(this.#timeline.nowMs)];
  }

  /** As it is measured at the other end; null while no transfer has told. */
  get upBitsPerS(): number | null {
    return this.#up.bitsPerS;
  }

  /** From the coordinator. */
  sendDown(bytes: number, arrive: () => void): void {
    this.#reception.sent(bytes, this.#timeline.nowMs);
    this.#send(this.#down, bytes, () => {
      this.#reception.arrived(this.#timeline.nowMs);
      arrive();
    });
  }

  /** To the coordinator. @param ready of what is still being computed */
  sendUp(bytes: number, arrive: () => void, ready?: Promise<unknown>): Passage {
    return this.#send(this.#up, bytes, arrive, ready);
  }

  /**
   * From one island to another. Nobody has described the way between them: it is as long as that past the coordinator.
   *
   * @param asked whether it was asked for before, or the question is still to be sent
   * @returns what gives it up
   */
  sendTo(other: Connection, bytes: number, arrive: () => void, asked: 'asked' | 'with question' = 'asked'): () => void {
    const timeline = this.#timeline;
    const roundTripMs = this.#roundTripMs + other.#roundTripMs;
    const mostBitsPerS = lossyBitsPerS(roundTripMs, this.#packetLoss + other.#packetLoss);
    const wayMs = roundTripMs / (asked === 'asked' ? 2 : 1);
    // Islands behind one link are in one network.
    const stream =
      this.#own === other.#own
        ? new Stream(timeline, [])
        : new Stream(timeline, [this.#own.up, other.#own.down], mostBitsPerS);
    const end = (): boolean => {
      if (!this.#directEnds.has(end)) return false;
      stream.clear();
      this.#direct.sentBytes += stream.carriedBytes;
      other.#direct.receivedBytes += stream.carriedBytes;
      for (const side of [this, other]) {
        side.#directEnds.delete(end);
        side.#busy.ends(timeline.nowMs);
      }
      return true;
    };
    for (const side of [this, other]) {
      side.#directEnds.add(end);
      side.#busy.begins(timeline.nowMs);
    }
    stream.send(bytes, () => timeline.at(timeline.nowMs + wayMs, () => end() && arrive()));
    return end;
  }

  /** With the coordinator, so far. */
  get hostTraffic(): Traffic {
    return { sentBytes: this.#up.carriedBytes, receivedBytes: this.#down.carriedBytes };
  }

  /** Of its own link, all together. */
  get traffic(): Traffic {
    const { sentBytes, receivedBytes } = this.hostTraffic;
    return {
      sentBytes: Math.round(sentBytes + this.#direct.sentBytes),
      receivedBytes: Math.round(receivedBytes + this.#direct.receivedBytes),
    };
  }

  /** For how long it has carried something, or waited for the link at its other end. */
  get busyMs(): number {
    return this.#busy.at(this.#timeline.nowMs);
  }

  /** What is to be done for who is there now, and not for who comes after a break. */
  unlessBroken<Told extends readonly unknown[]>(happen: (...told: Told) => void): (...told: Told) => void {
    const isSame = this.untilBroken();
    return (...told) => {
      if (isSame()) happen(...told);
    };
  }

  /** @returns whether it has not broken since */
  untilBroken(): () => boolean {
    const breaks = this.#breaks;
    return () => breaks === this.#breaks;
  }

  /** What is on its way does not arrive. */
  break(): void {
    this.#breaks++;
    this.#up.clear();
    this.#down.clear();
    for (const end of this.#directEnds) end();
    this.#busy.allEnd(this.#timeline.nowMs);
    this.#reception = new Reception();
  }

  #send(stream: Stream, bytes: number, arrive: () => void, ready?: Promise<unknown>): Passage {
    const timeline = this.#timeline;
    const end = this.unlessBroken(() => {
      this.#busy.ends(timeline.nowMs);
      arrive();
    });
    this.#busy.begins(timeline.nowMs);
    return stream.send(bytes, () => timeline.at(timeline.nowMs + this.#roundTripMs / 2, end, ready));
  }
}
