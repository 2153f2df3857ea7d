import type { Socket } from 'node:net';
import { Duplex } from 'node:stream';

const HEAD_BYTES = 4;
const BLOCK_BYTES = 64 * 1024;

/**
 * Several connections as one: each has a window and buffers of its own, so together they fill a long fat line that one does not. Blocks go over them in turn, each behind its
 * length. Only the connection whose turn it is is read, so nothing is sorted or kept here, and a slow reader holds the sender back as ever. When one breaks, all do.
 */
export class StreamBundle extends Duplex {
  readonly streams: readonly Socket[];
  #writesOn = 0;
  #readsOn = 0;
  /** Of the block that is being read; 0 before its length. */
  #leftBytes = 0;
  #isWanted = false;

  /** @param streams open, and in the same order at both ends */
  constructor(streams: readonly Socket[]) {
    super();
    this.streams = streams;
    for (const stream of streams) {
      // One may end while the last blocks are still on the others.
      stream.allowHalfOpen = true;
      stream.setNoDelay().setTimeout(0);
      stream.on('readable', () => this.#take()).on('end', () => this.#take());
      stream.on('error', (error) => this.destroy(error));
      stream.on('close', () => (stream.readableEnded && stream.writableFinished) || this.destroy());
    }
  }

  /** What is asked of a socket. */
  get remoteAddress(): string | undefined {
    return this.streams[0]!.remoteAddress;
  }

  get remotePort(): number | undefined {
    return this.streams[0]!.remotePort;
  }

  get bytesRead(): number {
    return this.streams.reduce((sum, { bytesRead }) => sum + bytesRead, 0);
  }

  /** With what still waits, as a socket counts. */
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
        // Whoever has room for more asks again.
        this.#isWanted = false;
        this.push(bytes);
      }
    }
  }

  #beginBlock(head: Buffer): void {
    this.#leftBytes = head.length === HEAD_BYTES ? head.readUInt32LE() : 0;
    if (this.#leftBytes === 0 || this.#leftBytes > BLOCK_BYTES)
      this.destroy(new Error(`a block of ${this.#leftBytes} bytes came over one of several streams`));
  }
}

/** The connections that something runs over. */
export const streamsOf = (socket: Socket): readonly Socket[] =>
  socket instanceof StreamBundle ? socket.streams : [socket];

/** @returns what is to be called `count` times */
function afterAll(count: number, done: () => void): () => void {
  let open = count;
  if (open === 0) done();
  return () => {
    if (--open === 0) done();
  };
}
