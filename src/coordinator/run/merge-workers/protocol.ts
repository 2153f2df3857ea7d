/**
 * The WebSocket between a host and a merge worker. Both have the same version of Heliotrope, so everything but the
 * worker's hello and the answer to it may change in any release. After them, the host calls {@link WorkerCalls}.
 */
import { DefaultDeserializer, DefaultSerializer } from 'node:v8';
import { z } from 'zod';
import type { Socket } from '../../../exchange/protocol/channel.ts';
import { PIECE_BYTES } from '../../../exchange/protocol/hash.ts';
import { freeIfUnshared } from '../../../util/floats.ts';
import type { ThreadPort } from '../../../util/remote-calls.ts';

export const WORKER_PATH = '/v1/merge-worker';

export const helloSchema = z.object({
  secret: z.string().max(100),
  version: z.string().max(100),
  name: z.string().regex(/^[\w.:-]{1,100}$/),
});

export const answerSchema = z.discriminatedUnion('kind', [
  /** @property timeoutMs silence after which each side gives the other up */
  z.object({ kind: z.literal('welcome'), timeoutMs: z.number().positive() }),
  z.object({ kind: z.literal('refused'), what: z.string(), remedy: z.string() }),
  z.object({ kind: z.literal('over') }),
]);
export type WorkerAnswer = z.output<typeof answerSchema>;

/** Where the run's blobs are. The worker brings its own credentials. */
export interface Bucket {
  /** s3://BUCKET/PREFIX */
  readonly url: string;
  readonly run: string;
  /** The host's, for a worker that sets none. */
  readonly endpoint: string | undefined;
  readonly region: string | undefined;
}

/** The prefix of the blobs with which workers prove that they write to the host's bucket. */
export const probesOf = ({ run }: Pick<Bucket, 'run'>): string => `${run}/probes`;

/** Lower bounds of the resources that a worker needs for its slices. */
export interface Share {
  readonly place: number;
  readonly values: number;
  readonly memoryBytes: number;
  readonly diskBytes: number;
}

export interface WorkerCalls {
  /** Stores a small random blob under {@link probesOf}. @returns its hash */
  probe(bucket: Bucket): Promise<string>;
  /** Takes a place. @returns the number of threads that merge its slices */
  open(share: Share): Promise<number>;
  call(method: string, args: readonly unknown[]): Promise<unknown>;
  /** Gives the place up, and stays as a spare. */
  close(): Promise<void>;
}

/** WebSocket close code: the run is over, and the worker exits. */
export const RUN_OVER = 4000;
/** WebSocket close code: the host cannot find the worker's probe in its own bucket. */
export const OTHER_BUCKET = 4001;

const ARRAYS = [Uint8Array, Float32Array, Float64Array, Int32Array, Uint32Array] as const;
const NO_HEAD = new Uint8Array(0);
const HEARTBEAT = '[]';
const CHECKS_PER_TIMEOUT = 5;

const bytesOf = ({ buffer, byteOffset, byteLength }: ArrayBufferView): Uint8Array =>
  new Uint8Array(buffer, byteOffset, byteLength);

/** Leaves typed arrays out, so that each arrives aligned and in a buffer of its own, as it would from a thread. */
class Serializer extends DefaultSerializer {
  readonly arrays: ArrayBufferView[] = [];

  _writeHostObject(array: ArrayBufferView): void {
    const type = ARRAYS.findIndex((each) => array instanceof each);
    if (type < 0) throw new TypeError(`A ${array.constructor.name} cannot be sent to or from a merge worker.`);
    this.writeUint32(type);
    this.arrays.push(array);
  }
}

class Deserializer extends DefaultDeserializer {
  readonly #arrays: Uint8Array<ArrayBuffer>[];

  constructor([structure, ...arrays]: readonly Uint8Array<ArrayBuffer>[]) {
    super(structure!);
    this.#arrays = arrays;
  }

  _readHostObject(): ArrayBufferView {
    return new ARRAYS[this.readUint32()]!(this.#arrays.shift()!.buffer);
  }
}

/**
 * Structured clones over a WebSocket. A message is a text with the lengths of its parts, and then their bytes in
 * pieces: the structure, and each typed array. An empty list is a heartbeat.
 */
export class ClonePort implements ThreadPort {
  readonly #socket: Socket;
  #take: (message: unknown) => void = () => {};
  #parts: Uint8Array<ArrayBuffer>[] = [];
  #part = 0;
  #filled = 0;
  #silentChecks = 0;
  readonly #timer: NodeJS.Timeout;

  /** @param onSilent called after `timeoutMs` without a message */
  constructor(socket: Socket, timeoutMs: number, onSilent: () => void) {
    this.#socket = socket;
    // Checks are counted instead of time, so that a stall of this process is not taken for the other side's silence.
    this.#timer = setInterval(() => {
      if (++this.#silentChecks > CHECKS_PER_TIMEOUT) onSilent();
      else socket.send(HEARTBEAT);
    }, timeoutMs / CHECKS_PER_TIMEOUT);
  }

  postMessage(message: unknown, handOver: readonly ArrayBuffer[]): void {
    const serializer = new Serializer();
    serializer.writeHeader();
    serializer.writeValue(message);
    // The socket reads the arrays later, when the caller may have changed them.
    const arrays = serializer.arrays.map((array) =>
      handOver.includes(array.buffer as ArrayBuffer) ? bytesOf(array) : bytesOf(array).slice(),
    );
    const parts = [serializer.releaseBuffer(), ...arrays];
    this.#socket.send(JSON.stringify(parts.map(({ length }) => length)));
    for (const part of parts)
      for (let at = 0; at < part.length; at += PIECE_BYTES) {
        const isFreed = part !== parts[0] && at + PIECE_BYTES >= part.length;
        const piece = part.subarray(at, at + PIECE_BYTES);
        // A failed write may be reported while earlier pieces are still queued.
        this.#socket.sendFrame(
          { head: NO_HEAD, piece },
          (error?: unknown) => isFreed && !error && freeIfUnshared(part),
        );
      }
  }

  listen(take: (message: unknown) => void): void {
    this.#take = take;
  }

  /** Takes a WebSocket message. @throws Error if it is malformed */
  receive(data: string | Uint8Array): void {
    this.#silentChecks = 0;
    if (data === HEARTBEAT) return;
    if (typeof data === 'string') {
      this.#parts = (JSON.parse(data) as number[]).map((length) => new Uint8Array(length));
      [this.#part, this.#filled] = [0, 0];
      return;
    }
    this.#parts[this.#part]!.set(data, this.#filled);
    this.#filled += data.length;
    while (this.#filled === this.#parts[this.#part]?.length) [this.#part, this.#filled] = [this.#part + 1, 0];
    if (this.#part < this.#parts.length) return;
    const deserializer = new Deserializer(this.#parts.splice(0));
    deserializer.readHeader();
    this.#take(deserializer.readValue());
  }

  close(): void {
    clearInterval(this.#timer);
  }
}
