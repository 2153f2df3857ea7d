import type { Socket } from 'node:net';
import { Duplex } from 'node:stream';

const HEAD_BYTES = 4;
const BLOCK_BYTES = 64 * 1024;

/**
 * Stripes one byte stream over several TCP connections. Each has its own window, so together they fill a high-latency,
 * high-bandwidth link. Length-prefixed blocks are written and read round-robin, so nothing is reordered or buffered
 * here, and backpressure works as usual. If one connection breaks, all are closed.
 */
export class StreamBundle extends Duplex {
  readonly streams: readonly Socket[];
  #writesOn = 0;
  #readsOn = 0;
  /** Bytes left in the current block; 0 before its length prefix. */
  #leftBytes = 0;
  #isWanted = false;

  /** @param streams open TCP connections, in the same order on the client and the server */
  constructor(streams: readonly Socket[]) {
    super();
    this.streams = streams;
    for (const stream of streams) {
      // One TCP connection may end while the last blocks are still in flight on the others.
      stream.allowHalfOpen = true;
      stream.setNoDelay().setTimeout(0);
      stream.on('readable', () => this.#take()).on('end', () => this.#take());
      stream.on('error', (error) => this.destroy(error));
      stream.on('close', () => (stream.readableEnded && stream.writableFinished) || this.destroy());
    }
  }

  /** The socket properties that callers use. */
  get remoteAddress(): string | undefined {
    return this.streams[0]!.remoteAddress;
  }

  get remotePort(): number | undefined {
    return this.streams[0]!.remotePort;
  }

  get bytesRead(): number {
    return this.streams.reduce((sum, { bytesRead }) => sum + bytesRead, 0);
  }

  /** Includes buffered bytes, like `Socket.bytesWritten`. */
  get bytesWritten(): number {
    return this.streams.reduce((sum, each) => sum + each.bytesWritten - each.writableLength, this.writableLength);
  }

  override _write(chunk: Buffer, _: BufferEncoding, written: () => void): void {
    const blockLeft = afterAll(Math.ceil(chunk.length / BLOCK_BYTES), written);
    for (let from = 0; from < chunk.length; from += BLOCK_BYTES) {
      const block = chunk.subarray(from, from + BLOCK_BYTES);
      const head = Buffer.alloc(HEAD_BYTES);
      head.writeUInt32LE(block.length);
      const stream = this.streams[this.#writesOn++ % this.streams.length]!;
      stream.cork();
      stream.write(head);
      stream.write(block, blockLeft);
      stream.uncork();
    }
  }

  override _final(ended: () => void): void {
    const oneEnded = afterAll(this.streams.length, ended);
    for (const stream of this.streams) stream.end(oneEnded);
  }

  override _read(): void {
    this.#isWanted = true;
    this.#take();
  }

  override _destroy(error: Error | null, destroyed: (error: Error | null) => void): void {
    for (const stream of this.streams) stream.destroy();
    destroyed(error);
  }

  #take(): void {
    while (this.#isWanted && !this.destroyed) {
      const stream = this.streams[this.#readsOn % this.streams.length]!;
      const isHead = this.#leftBytes === 0;
      const bytes: Buffer | null = stream.read(
        isHead ? HEAD_BYTES : Math.min(this.#leftBytes, stream.readableLength || 1),
      );
      if (bytes === null) {
        if (stream.readableEnded) this.#isWanted = this.push(null);
        return;
      }
      if (isHead) this.#beginBlock(bytes);
      else {
        this.#leftBytes -= bytes.length;
        if (this.#leftBytes === 0) this.#readsOn++;
        // Stop reading for backpressure; Node calls `_read` again when the consumer wants more.
        this.#isWanted = false;
        this.push(bytes);
      }
    }
  }

  #beginBlock(head: Buffer): void {
    this.#leftBytes = head.length === HEAD_BYTES ? head.readUInt32LE() : 0;
    if (this.#leftBytes === 0 || this.#leftBytes > BLOCK_BYTES)
      this.destroy(new Error(`a bundled stream sent a block with the invalid length of ${this.#leftBytes} bytes`));
  }
}

/** The TCP connections under a socket or bundle. */
export const streamsOf = (socket: Socket): readonly Socket[] =>
  socket instanceof StreamBundle ? socket.streams : [socket];

/** @returns a function that calls `done` on its `count`-th call */
function afterAll(count: number, done: () => void): () => void {
  let open = count;
  if (open === 0) done();
  return () => {
    if (--open === 0) done();
  };
}
