import { randomUUID } from 'node:crypto';
import { closeSync, openSync, readSync, unlinkSync, writeSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type { EncodedFragment } from '../../exchange/protocol/frame.ts';
import { explainSystemError } from '../../util/errors.ts';
import { freeNow } from '../../util/floats.ts';
import type { PayloadBuffer } from './aggregation.ts';

type Payload = EncodedFragment['payload'];

export interface KeptPayload {
  readonly isOnDisk: boolean;
  /** A payload on disk is read into a shared buffer, which is valid until the next read. */
  read(): Payload;
  release(): void;
}

/** An unlinked file, which not even a crash leaves behind. It is closed with its last payload. */
interface SpillFile {
  readonly descriptor: number;
  length: number;
  payloads: number;
}

/** A longer file takes no further payloads, so that a few old ones cannot make it grow without end. */
const FILE_BYTES = 2 ** 30;

/**
 * Buffers updates in memory up to a limit, and spills the rest to temporary files, so that memory does not grow with
 * the number of islands.
 */
export class SpillBuffer implements PayloadBuffer {
  readonly #limitBytes: number;
  readonly #ownsPayloads: boolean;
  readonly #folder: string | undefined;
  readonly #kept = new Set<KeptPayload>();
  #inMemoryBytes = 0;
  #buffer = new Uint8Array(0);
  #file: SpillFile | undefined;

  /**
   * @param ownsPayloads free each payload as soon as it is written to disk or released
   * @param folder an existing folder. Default: the system's temporary folder
   */
  constructor(limitBytes: number, ownsPayloads = false, folder?: string) {
    this.#limitBytes = limitBytes;
    this.#ownsPayloads = ownsPayloads;
    this.#folder = folder;
  }

  /** @throws HelioError HELIO-3002 when the disk is full */
  put(payload: Payload): () => Payload {
    return this.keep(payload).read;
  }

  /** Like {@link put}, for a payload that can be released on its own. */
  keep(payload: Payload): KeptPayload {
    return this.#inMemoryBytes + payload.length > this.#limitBytes ? this.#write(payload) : this.#hold(payload);
  }

  clear(): void {
    for (const kept of this.#kept) kept.release();
  }

  #hold(payload: Payload): KeptPayload {
    const { length } = payload;
    this.#inMemoryBytes += length;
    return this.#register(
      false,
      () => payload,
      () => {
        this.#inMemoryBytes -= length;
        if (this.#ownsPayloads) freeNow(payload);
      },
    );
  }

  #write(payload: Payload): KeptPayload {
    const { length } = payload;
    try {
      if (this.#file === undefined || this.#file.length >= FILE_BYTES) this.#file = open(this.#folder ?? tmpdir());
      const file = this.#file;
      const at = file.length;
      file.payloads++;
      const kept = this.#onDisk(file, at, length);
      try {
        for (let done = 0; done < length;) done += writeSync(file.descriptor, payload, done, length - done, at + done);
      } catch (error) {
        kept.release();
        throw error;
      }
      file.length += length;
      if (this.#ownsPayloads) freeNow(payload);
      return kept;
    } catch (error) {
      throw explainSystemError(error, `store updates in ${this.#folder ?? 'the temporary folder'}`);
    }
  }

  // A separate method: a closure created in `#write` would keep the payload in memory.
  #onDisk(file: SpillFile, at: number, length: number): KeptPayload {
    return this.#register(
      true,
      () => this.#read(file.descriptor, at, length),
      () => {
        if (--file.payloads > 0) return;
        closeSync(file.descriptor);
        if (this.#file === file) this.#file = undefined;
      },
    );
  }

  #register(isOnDisk: boolean, read: KeptPayload['read'], free: () => void): KeptPayload {
    const kept: KeptPayload = { isOnDisk, read, release: () => void (this.#kept.delete(kept) && free()) };
    this.#kept.add(kept);
    return kept;
  }

  #read(descriptor: number, at: number, length: number): Payload {
    if (this.#buffer.length < length) this.#buffer = new Uint8Array(length);
    const payload = this.#buffer.subarray(0, length);
    for (let done = 0; done < length;) {
      const count = readSync(descriptor, payload, done, length - done, at + done);
      if (count === 0) throw new Error('the temporary file of updates was truncated');
      done += count;
    }
    return payload;
  }
}

function open(folder: string): SpillFile {
  const file = path.join(folder, `heliotrope-merge-${randomUUID()}.tmp`);
  const descriptor = openSync(file, 'wx+', 0o600);
  unlinkSync(file);
  return { descriptor, length: 0, payloads: 0 };
}
