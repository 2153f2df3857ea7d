import { appendFile, mkdir, readFile, stat, truncate } from 'node:fs/promises';
import path from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Tracker } from './follower.ts';
import type { Entry } from './history.ts';

type Encode = (entry: Entry, index: number) => Uint8Array;

/** A long history is encoded in parts, so that heartbeats are not delayed. */
const ENTRIES_PER_TURN = 500;

export async function encodeHistory(entries: readonly Entry[], encode: Encode, from = 0): Promise<Buffer<ArrayBuffer>> {
  const pieces: Uint8Array[] = [];
  for (let index = from; index < entries.length; index++) {
    pieces.push(encode(entries[index]!, index));
    if (pieces.length % ENTRIES_PER_TURN === 0) await nextTurn();
  }
  return Buffer.concat(pieces);
}

/** A file with a history in some format. A write that a crash or a full disk cut short is completed later. */
export class HistoryFile implements Tracker {
  readonly name: string;
  readonly #encode: Encode;
  /** Undefined while the file's content is unknown. */
  #written: { readonly entries: number; readonly bytes: number } | undefined;

  constructor(file: string, encode: Encode) {
    this.name = file;
    this.#encode = encode;
  }

  async sync(entries: readonly Entry[]): Promise<void> {
    const file = this.name;
    const size = (await stat(file).catch(() => undefined))?.size;
    const written = this.#written?.bytes === size ? this.#written : undefined;
    this.#written = undefined;
    const bytes = await encodeHistory(entries, this.#encode, written?.entries);
    const present = written === undefined && size !== undefined ? await keepCommonStart(file, bytes) : 0;
    if (size === undefined) await mkdir(path.dirname(file), { recursive: true });
    await appendFile(file, bytes.subarray(present));
    this.#written = { entries: entries.length, bytes: (written?.bytes ?? 0) + bytes.length };
  }
}

/** Cuts a file off where it differs from `wanted`. @returns its new size */
async function keepCommonStart(file: string, wanted: Uint8Array): Promise<number> {
  const found = await readFile(file);
  let size = 0;
  while (size < found.length && found[size] === wanted[size]) size++;
  if (size < found.length) await truncate(file, size);
  return size;
}
