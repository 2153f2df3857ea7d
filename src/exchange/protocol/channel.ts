import type { z } from 'zod';
import {
  encodeFrames,
  type Frame,
  FrameAssembler,
  type Packed,
  type PartialTransfer,
  type Reception,
  type Transfer,
} from './frame.ts';
import { PIECE_BYTES } from './hash.ts';
import { MAX_MESSAGE_BYTES, parseMessage } from './messages.ts';

export interface Socket {
  send(text: string): void;
  /** @param sent called when the frame has been written out, or the connection has closed */
  sendFrame(frame: Frame, sent: () => void): void;
  /** Stops reading, for backpressure. Not every socket supports this. */
  pause?(): void;
  resume?(): void;
}

/** Adapts a `ws` socket. Header and piece are sent as two WebSocket fragments of one message, to avoid a copy. */
export const overWebSocket = (socket: FragmentingSocket): Socket => ({
  send: (text) => socket.send(text),
  sendFrame({ head, piece }, sent) {
    socket.send(head, { binary: true, fin: false });
    socket.send(piece, { binary: true, fin: true }, sent);
  },
  pause: () => socket.pause(),
  resume: () => socket.resume(),
});
interface FragmentingSocket {
  pause(): void;
  resume(): void;
  send(text: string): void;
  send(data: Uint8Array, options: { binary: true; fin: boolean }, sent?: () => void): void;
}

export interface SendScheduler {
  readonly pieceBytes: number;
  /** @param send called when the limit allows it, possibly synchronously */
  take(bytes: number, send: () => void): void;
  /** Accounts for a control message, which is never delayed by the limiter. */
  spend(bytes: number): void;
}

/** Maximum pieces in flight to one receiver. Queued payloads are not copied, so receivers share them. */
const MAX_PIECES_IN_FLIGHT = 4;

type QueueEntry =
  | { readonly kind: 'text'; readonly text: string }
  | {
      readonly kind: 'frames';
      readonly frames: Iterator<Frame>;
      readonly bytes: number;
      readonly sent: () => void;
      readonly failed: (error: unknown) => void;
      underWay: number;
      ended: boolean;
    };

/** One end of a connection: sends messages and transfers in order, validates incoming ones, and counts bytes. */
export class Channel<Incoming extends z.ZodType, Outgoing> {
  readonly #socket: Socket;
  readonly #incoming: Incoming;
  readonly #assembler: FrameAssembler;
  readonly #queue: QueueEntry[] = [];
  readonly #limiter: SendScheduler | undefined;
  #supportsShortPieces = false;
  #inFlight = 0;
  #pumping = false;
  /** Whether a frame is waiting for the bandwidth limiter, which blocks the send queue. */
  #isThrottled = false;
  /** Reading a payload failed mid-transfer, so the peer could not parse any further frames. */
  #isBroken = false;
  #waitingBytes = 0;
  /** Bytes sent and received, excluding WebSocket framing (2–14 bytes per frame). */
  sentBytes = 0;
  receivedBytes = 0;

  /** `reception` limits incoming transfers (a number is the maximum bytes). `turns` caps the bandwidth. */
  constructor(socket: Socket, incoming: Incoming, reception: number | Reception, turns?: SendScheduler) {
    this.#limiter = turns;
    this.#socket = socket;
    this.#incoming = incoming;
    this.#assembler = new FrameAssembler(typeof reception === 'number' ? { most: reception } : reception);
  }

  /** @param before partial transfers from earlier connections, which the peer may resume */
  resumeFrom(before: readonly PartialTransfer[]): void {
    this.#assembler.resumeFrom(before);
  }

  /** @param capabilities the capabilities that both sides support */
  agree(capabilities: readonly string[]): void {
    this.#supportsShortPieces = capabilities.includes('short-pieces');
  }

  /** Partial transfers that the next connection can resume. */
  get beginnings(): readonly PartialTransfer[] {
    return this.#assembler.beginnings;
  }

  get underway(): FrameAssembler['underway'] {
    return this.#assembler.underway;
  }

  /** Payload bytes that are queued or in flight. */
  get waitingBytes(): number {
    return this.#waitingBytes;
  }

  send(message: Outgoing): void {
    this.#put({ kind: 'text', text: JSON.stringify(message) });
  }

  /** Sends a message immediately, ahead of the queue. It must not depend on queued messages. */
  sendAtOnce(message: Outgoing): void {
    this.#write(JSON.stringify(message));
  }

  /**
   * Sends a payload. Resolves when the last piece has been written out or the socket has closed. Rejects if the payload
   * cannot be read; the channel then sends nothing more, and the caller must close the connection.
   *
   * @param from the byte offset to resume from
   */
  transfer(packed: Packed, from = 0): Promise<void> {
    const bytes = packed.payload.length - from;
    const maxPieceBytes = (): number =>
      this.#supportsShortPieces ? (this.#limiter?.pieceBytes ?? PIECE_BYTES) : PIECE_BYTES;
    const canReuseFrames = from === 0 && maxPieceBytes() === PIECE_BYTES;
    const frames = (canReuseFrames ? packed.frames?.values() : undefined) ?? encodeFrames(packed, from, maxPieceBytes);
    return new Promise((sent, failed) =>
      this.#put({ kind: 'frames', frames, bytes, sent, failed, underWay: 0, ended: false }),
    );
  }

  /** Parses a control message; undefined if its kind is unknown. Throws HELIO-4004 if it is malformed. */
  message(data: string, maxBytes = MAX_MESSAGE_BYTES): z.output<Incoming> | undefined {
    this.receivedBytes += data.length;
    return parseMessage(this.#incoming, data, maxBytes);
  }

  /** Handles a frame; returns a promise if it completes a transfer. Throws or rejects with HELIO-4004. */
  frame(data: Uint8Array): Promise<Transfer> | undefined {
    this.receivedBytes += data.length;
    const transfer = this.#assembler.accept(data);
    const { lag } = this.#assembler;
    if (lag !== undefined) {
      this.#socket.pause?.();
      const resume = (): void => this.#socket.resume?.();
      lag.then(resume, resume);
    }
    return transfer;
  }

  #put(item: QueueEntry): void {
    if (this.#isBroken) return item.kind === 'frames' ? item.sent() : undefined;
    this.#queue.push(item);
    if (item.kind === 'frames') this.#waitingBytes += item.bytes;
    this.#pump();
  }

  /** Drains the queue as far as the in-flight limit and the bandwidth limiter allow. */
  #pump(): void {
    if (this.#pumping) return;
    this.#pumping = true;
    for (let next = this.#queue[0]; next !== undefined && this.#canSend; next = this.#queue[0]) {
      if (next.kind === 'text') {
        this.#queue.shift();
        this.#write(next.text);
        continue;
      }
      let piece: IteratorResult<Frame>;
      try {
        piece = next.frames.next();
      } catch (error) {
        this.#break(next, error);
        break;
      }
      if (piece.done !== true) {
        this.#sendThrottled(piece.value, next);
        continue;
      }
      this.#queue.shift();
      next.ended = true;
      if (next.underWay === 0) next.sent();
    }
    this.#pumping = false;
  }

  #break(at: QueueEntry & { readonly kind: 'frames' }, error: unknown): void {
    this.#isBroken = true;
    at.failed(error);
    for (const item of this.#queue.splice(0)) if (item.kind === 'frames' && item !== at) item.sent();
  }

  get #canSend(): boolean {
    return this.#inFlight < MAX_PIECES_IN_FLIGHT && !this.#isThrottled;
  }

  #sendThrottled(frame: Frame, of: QueueEntry & { readonly kind: 'frames' }): void {
    if (this.#limiter === undefined) return this.#writeFrame(frame, of);
    this.#isThrottled = true;
    this.#limiter.take(frame.head.length + frame.piece.length, () => {
      this.#isThrottled = false;
      this.#writeFrame(frame, of);
      this.#pump();
    });
  }

  #writeFrame(frame: Frame, of: QueueEntry & { readonly kind: 'frames' }): void {
    this.sentBytes += frame.head.length + frame.piece.length;
    this.#inFlight++;
    of.underWay++;
    this.#socket.sendFrame(frame, () => {
      this.#inFlight--;
      of.underWay--;
      this.#waitingBytes -= frame.piece.length;
      if (of.ended && of.underWay === 0) of.sent();
      this.#pump();
    });
  }

  #write(text: string): void {
    this.sentBytes += text.length;
    this.#limiter?.spend(text.length);
    this.#socket.send(text);
  }
}
