import { randomUUID } from 'node:crypto';
import { closeSync, ftruncateSync, openSync, readSync, unlinkSync, writeSync } from 'node:fs';
import path from 'node:path';
import { explainSystemError, HelioError } from './errors.ts';
import { makeFolder } from './files.ts';
import { DEFAULT_SPILL_MB, type StoredFloats } from './floats.ts';

/**
 * {@link StoredFloats} in files. Each file is unlinked as soon as it is open, so not even a crash leaves it behind.
 * Threads share the descriptors, and count holders in shared memory.
 */

/** Node's file and hash functions take less than 2 GiB at once. Arrays on disk are handled in pieces. */
const MAX_IN_MEMORY_MB = 2_048;

/**
 * The size from which an array of exchange state is kept on disk: $HELIOTROPE_SPILL_MB, in MiB.
 * @param fitsInMemory without the variable, only the largest arrays are then kept on disk
 * @throws HelioError HELIO-1001 if the variable is not a number
 */
export function spillBytes({ HELIOTROPE_SPILL_MB: given = '' }: NodeJS.ProcessEnv, fitsInMemory = false): number {
  const megabytes = given.trim() !== '' ? Number(given) : fitsInMemory ? MAX_IN_MEMORY_MB : DEFAULT_SPILL_MB;
  if (megabytes >= 0) return Math.max(1, megabytes * 2 ** 20);
  throw new HelioError(
    'HELIO-1001',
    `HELIOTROPE_SPILL_MB is "${given}", but must be a number of megabytes.`,
    "Unset it to use the disk only when memory is short, or set it above the model's size to keep everything in memory.",
  );
}

const MAX_FILES = 4096;
/** The fields of a slot in the shared table. An id of 0 marks a free slot. Slot 0 holds the last id given out. */
const [ID, HOLDERS, DESCRIPTOR, SLOT_SIZE] = [0, 1, 2, 3];
/** A read or write call takes less than 2 GiB. */
const MAX_CALL_BYTES = 2 ** 26;

/** The open files of one island or coordinator. */
export class FloatFiles {
  readonly table = new Int32Array(new SharedArrayBuffer(4 * SLOT_SIZE * (MAX_FILES + 1)));

  /** Number of arrays that have a holder. */
  get count(): number {
    return [...usedSlots(this.table)].length;
  }

  /** Deletes the arrays that still have a holder. Call it after the threads that use them have ended. */
  close(): void {
    for (const slot of usedSlots(this.table)) {
      Atomics.store(this.table, slot + ID, 0);
      closeSync(this.table[slot + DESCRIPTOR]!);
    }
  }
}

function* usedSlots(table: Int32Array): Generator<number> {
  for (let slot = SLOT_SIZE; slot < table.length; slot += SLOT_SIZE)
    if (Atomics.load(table, slot + ID) !== 0) yield slot;
}

/** Where arrays are created. Plain data, so that it can be sent to a thread. */
export interface FloatFolder {
  /** Created when first needed. It should not be on a tmpfs, which is memory. */
  readonly folder: string;
  readonly table: FloatFiles['table'];
}

interface OpenFile extends FloatFolder {
  readonly slot: number;
  readonly id: number;
  readonly length: number;
}

export class FloatFile implements StoredFloats {
  /** The only field, and all that a structured clone keeps. @see reviveFloatFiles */
  readonly floatFile: OpenFile;

  constructor(file: OpenFile) {
    this.floatFile = file;
  }

  /** A sparse file of zeros. @throws HelioError HELIO-3002 to 3004 if it cannot be created */
  static create({ folder, table }: FloatFolder, length: number): FloatFile {
    let descriptor: number | undefined;
    try {
      makeFolder(folder);
      const file = path.join(folder, `${randomUUID()}.tmp`);
      descriptor = openSync(file, 'wx+', 0o600);
      unlinkSync(file);
      ftruncateSync(descriptor, 4 * length);
      const id = Atomics.add(table, ID, 1) + 1;
      for (let slot = SLOT_SIZE; slot < table.length; slot += SLOT_SIZE) {
        if (Atomics.compareExchange(table, slot + ID, 0, id) !== 0) continue;
        Atomics.store(table, slot + HOLDERS, 1);
        Atomics.store(table, slot + DESCRIPTOR, descriptor);
        return new FloatFile({ folder, table, slot, id, length });
      }
      throw new Error(`more than ${MAX_FILES} arrays are open`);
    } catch (error) {
      if (descriptor !== undefined) closeSync(descriptor);
      throw explainSystemError(error, `keep the model's exchange state in ${folder}`);
    }
  }

  get length(): number {
    return this.floatFile.length;
  }

  get bytes(): StoredFloats['bytes'] {
    const length = 4 * this.length;
    return {
      length,
      set: (piece, offset) => this.#transfer('write', piece, offset),
      subarray: (begin, end) => {
        const piece = new Uint8Array(Math.max(0, Math.min(end, length) - begin));
        if (piece.length > 0) this.#transfer('read', piece, begin);
        return piece;
      },
    };
  }

  readInto(target: Float32Array, offset: number): void {
    this.#transfer('read', target, 4 * offset);
  }

  set(data: Float32Array, offset: number): void {
    this.#transfer('write', data, 4 * offset);
  }

  allocate(length: number): FloatFile {
    return FloatFile.create(this.floatFile, length);
  }

  retain(): void {
    this.#descriptor();
    Atomics.add(this.floatFile.table, this.floatFile.slot + HOLDERS, 1);
  }

  release(): void {
    const { table, slot, id } = this.floatFile;
    // `FloatFiles.close` may have deleted the array already.
    if (Atomics.load(table, slot + ID) !== id || Atomics.sub(table, slot + HOLDERS, 1) > 1) return;
    const descriptor = this.#descriptor();
    Atomics.store(table, slot + ID, 0);
    closeSync(descriptor);
  }

  /** Throws once the array is deleted, because its descriptor may belong to another file by then. */
  #descriptor(): number {
    const { table, slot, id } = this.floatFile;
    if (Atomics.load(table, slot + ID) !== id) throw new Error('An array on disk was used after its release.');
    return Atomics.load(table, slot + DESCRIPTOR);
  }

  #transfer(direction: 'read' | 'write', data: Float32Array | Uint8Array, position: number): void {
    const descriptor = this.#descriptor();
    const bytes = new Uint8Array(data.buffer, data.byteOffset, data.byteLength);
    if (position < 0 || position + bytes.length > 4 * this.length)
      throw new RangeError(`Bytes ${position} to ${position + bytes.length} are outside ${this.length} floats.`);
    try {
      for (let at = 0; at < bytes.length;) {
        const range = [descriptor, bytes, at, Math.min(MAX_CALL_BYTES, bytes.length - at), position + at] as const;
        const count = direction === 'read' ? readSync(...range) : writeSync(...range);
        if (count === 0) throw new Error('the file was truncated');
        at += count;
      }
    } catch (error) {
      throw explainSystemError(error, `${direction} the model's exchange state in ${this.floatFile.folder}`);
    }
  }
}

/** Levels from a thread's message down to its deepest array: message, arguments, state, list. */
const MAX_DEPTH = 4;

/** Turns the clones of {@link FloatFile}s in a thread's message back into instances, in place. */
export function reviveFloatFiles(value: unknown, depth = MAX_DEPTH): unknown {
  if (typeof value !== 'object' || value === null || ArrayBuffer.isView(value)) return value;
  if ('floatFile' in value) return new FloatFile(value.floatFile as OpenFile);
  const fields = value as Record<string, unknown>;
  if (depth > 0) for (const key of Object.keys(fields)) fields[key] = reviveFloatFiles(fields[key], depth - 1);
  return value;
}
