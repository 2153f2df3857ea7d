import { readdirSync, rmSync, statSync } from 'node:fs';
import { readFile, rm, utimes, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { makeFolder } from '../../../util/files.ts';
import { renamePathAsync } from '../../../util/platform/files.ts';
import type { PieceStore } from '../../data/data-port.ts';

const NAME = /^[0-9a-f]{64}$/;

/** An island's piece cache for one run, beside its checkpoints. */
export const piecesIn = (stateFolder: string): string => path.join(stateFolder, 'pieces');

export function deletePieceCache(stateFolder: string): void {
  try {
    rmSync(piecesIn(stateFolder), { recursive: true, force: true });
  } catch {
    // Leftover files only waste space.
  }
}

/**
 * An LRU cache of delivered pieces on disk, with a size limit. Readers verify the content, so files are not synced. If
 * the disk is full or the folder is gone, pieces are simply downloaded again.
 */
export class PieceFiles implements PieceStore {
  readonly #folder: string;
  readonly maxBytes: number;
  readonly #say: (sentence: string) => void;
  /** In LRU order, most recent last. */
  readonly #sizes = new Map<string, number>();
  #bytes = 0;
  #hasWarned = false;

  constructor(folder: string, maxBytes: number, say: (sentence: string) => void) {
    this.#folder = folder;
    this.maxBytes = maxBytes;
    this.#say = say;
    for (const { name, size } of existingPieces(folder)) this.#touch(name, size);
  }

  async get(hash: string): Promise<Uint8Array | undefined> {
    const size = this.#sizes.get(hash);
    if (size === undefined) return undefined;
    const file = path.join(this.#folder, hash);
    try {
      const bytes = await readFile(file);
      this.#touch(hash, size);
      const now = new Date();
      await utimes(file, now, now);
      return bytes;
    } catch {
      this.#forget(hash);
      return undefined;
    }
  }

  async put(hash: string, packed: Uint8Array): Promise<void> {
    if (packed.length > this.maxBytes) return;
    const file = path.join(this.#folder, hash);
    const temporary = `${file}.${process.pid}.tmp`;
    try {
      makeFolder(this.#folder);
      await this.#evict(packed.length);
      await writeFile(temporary, packed);
      await renamePathAsync(temporary, file);
      this.#touch(hash, packed.length);
    } catch (error) {
      await rm(temporary, { force: true }).catch(() => {});
      if (this.#hasWarned) return;
      this.#hasWarned = true;
      const { code } = error as NodeJS.ErrnoException;
      this.#say(
        `cannot cache data in ${this.#folder} (${code}): training continues, and the data are downloaded again when needed`,
      );
    }
  }

  async #evict(bytes: number): Promise<void> {
    for (const hash of this.#sizes.keys()) {
      if (this.#bytes + bytes <= this.maxBytes) return;
      this.#forget(hash);
      await rm(path.join(this.#folder, hash), { force: true });
    }
  }

  #touch(hash: string, size: number): void {
    this.#forget(hash);
    this.#sizes.set(hash, size);
    this.#bytes += size;
  }

  #forget(hash: string): void {
    this.#bytes -= this.#sizes.get(hash) ?? 0;
    this.#sizes.delete(hash);
  }
}

/** Pieces that an earlier process cached, least recently read first. */
function existingPieces(folder: string): readonly { readonly name: string; readonly size: number }[] {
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
