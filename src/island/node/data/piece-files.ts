import { readdirSync, rmSync, statSync } from 'node:fs';
import { readFile, rename, rm, utimes, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { makeFolder } from '../../../util/files.ts';
import type { PieceStore } from '../../data/data-port.ts';

const NAME = /^[0-9a-f]{64}$/;

/** Where an island keeps those of a run, beside its checkpoints. */
export const piecesIn = (stateFolder: string): string => path.join(stateFolder, 'pieces');

/** The run is over: nobody needs them any more. */
export function forgetPieces(stateFolder: string): void {
  try {
    rmSync(piecesIn(stateFolder), { recursive: true, force: true });
  } catch {
    // What is left of them is only space.
  }
}

/**
 * Pieces of delivered data as files of a folder, up to a number of bytes: least recently read out first. What is in them is checked by whoever reads it, so
 * nothing is synced. A disk that is full, or a folder that is gone, costs only the pieces: they are asked for again.
 */
export class PieceFiles implements PieceStore {
  readonly #folder: string;
  readonly #mostBytes: number;
  readonly #say: (sentence: string) => void;
  /** By when they were read, the last one last. */
  readonly #sizes = new Map<string, number>();
  #bytes = 0;
  #isFull = false;

  constructor(folder: string, mostBytes: number, say: (sentence: string) => void) {
    this.#folder = folder;
    this.#mostBytes = mostBytes;
    this.#say = say;
    for (const { name, size } of found(folder)) this.#note(name, size);
  }

  async get(hash: string): Promise<Uint8Array | undefined> {
    const size = this.#sizes.get(hash);
    if (size === undefined) return undefined;
    const file = path.join(this.#folder, hash);
    try {
      const bytes = await readFile(file);
      this.#note(hash, size);
      const now = new Date();
      await utimes(file, now, now);
      return bytes;
    } catch {
      this.#forget(hash);
      return undefined;
    }
  }

  async put(hash: string, packed: Uint8Array): Promise<void> {
    if (packed.length > this.#mostBytes) return;
    const file = path.join(this.#folder, hash);
    const temporary = `${file}.${process.pid}.tmp`;
    try {
      makeFolder(this.#folder);
      await this.#makeRoom(packed.length);
      await writeFile(temporary, packed);
      await rename(temporary, file);
      this.#note(hash, packed.length);
    } catch (error) {
      await rm(temporary, { force: true }).catch(() => {});
      if (this.#isFull) return;
      this.#isFull = true;
      const { code } = error as NodeJS.ErrnoException;
      this.#say(
        `data that came cannot be kept in ${this.#folder} (${code}): training goes on, and they are sent again when they are needed`,
      );
    }
  }

  async #makeRoom(bytes: number): Promise<void> {
    for (const hash of this.#sizes.keys()) {
      if (this.#bytes + bytes <= this.#mostBytes) return;
      this.#forget(hash);
      await rm(path.join(this.#folder, hash), { force: true });
    }
  }

  #note(hash: string, size: number): void {
    this.#forget(hash);
    this.#sizes.set(hash, size);
    this.#bytes += size;
  }

  #forget(hash: string): void {
    this.#bytes -= this.#sizes.get(hash) ?? 0;
    this.#sizes.delete(hash);
  }
}

/** The pieces of an earlier process, the one that was read last last. */
function found(folder: string): readonly { readonly name: string; readonly size: number }[] {
  try {
    const files = readdirSync(folder).filter((name) => NAME.test(name));
    const known = files.map((name) => ({ name, ...sizeAndTime(path.join(folder, name)) }));
    return known.toSorted((a, b) => a.atMs - b.atMs);
  } catch {
    return [];
  }
}

function sizeAndTime(file: string): { readonly size: number; readonly atMs: number } {
  const { size, mtimeMs } = statSync(file);
  return { size, atMs: mtimeMs };
}
