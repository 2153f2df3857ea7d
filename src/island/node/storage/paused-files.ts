import { closeSync, openSync, readSync, rmSync, statSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import path from 'node:path';
import { z } from 'zod';
import type { HeldBytes } from '../../../exchange/protocol/cached-base.ts';
import type { Sink } from '../../../exchange/protocol/frame.ts';
import { contentHash, HASH_PATTERN, PIECE_BYTES } from '../../../exchange/protocol/hash.ts';
import { orUndefined } from '../../../util/attempt.ts';
import { streamPiecesAtomic, writeFileAtomic } from '../../../util/files.ts';
import type { Bytes } from '../../../util/floats.ts';
import { readRebuildable } from '../../../util/json-file.ts';
import type { PausedStore } from '../../core/paused-store.ts';

const hash = z.string().regex(HASH_PATTERN);
/** Written last, so the other files are complete if it exists. */
const indexSchema = z.object({ model: hash, optimizer: hash });
const [INDEX, MODEL, OPTIMIZER] = ['index.json', 'model.bin', 'optimizer.bin'];

/** The folder of a paused run's state, beside the island's checkpoints. */
export const pausedIn = (stateFolder: string): string => path.join(stateFolder, 'paused');

export class PausedFiles implements PausedStore {
  readonly #folder: string;

  constructor(stateFolder: string) {
    this.#folder = pausedIn(stateFolder);
  }

  get modelHash(): string | undefined {
    return this.#index?.model;
  }

  async write(model: Bytes, optimizer: Uint8Array): Promise<void> {
    this.remove();
    await streamPiecesAtomic(this.#file(MODEL), piecesOf(model));
    await streamPiecesAtomic(this.#file(OPTIMIZER), piecesOf(optimizer));
    const index = { model: await contentHash(model), optimizer: await contentHash(optimizer) };
    writeFileAtomic(this.#file(INDEX), JSON.stringify(index));
  }

  async optimizer(): Promise<Uint8Array<ArrayBuffer> | undefined> {
    const file = await readFile(this.#file(OPTIMIZER)).catch(() => undefined);
    // A Buffer's `slice` does not copy, and a small one does not begin at the start of its memory.
    const bytes = file && new Uint8Array(file);
    return bytes && (await contentHash(bytes)) === this.#index?.optimizer ? bytes : undefined;
  }

  remove(): void {
    orUndefined(() => rmSync(this.#folder, { recursive: true, force: true }));
  }

  /** The model as a complete download, for `resume.beginnings`. */
  held(): readonly HeldBytes[] {
    const [hash, bytes] = [this.modelHash, orUndefined(() => statSync(this.#file(MODEL)).size) ?? 0];
    return hash === undefined || bytes === 0 ? [] : [{ hash, bytes }];
  }

  /**
   * Reads the model in place of a download. The receiver verifies it, and a damaged file is deleted, so that the next
   * connection downloads the model.
   */
  model(hash: string, open: () => Sink): Sink | undefined {
    if (hash !== this.modelHash) return undefined;
    const file = this.#file(MODEL);
    const sink = open();
    const descriptor = orUndefined(() => openSync(file, 'r'));
    if (descriptor === undefined) return void orUndefined(() => rmSync(file, { force: true }));
    const piece = new Uint8Array(PIECE_BYTES);
    for (let at = 0; at < sink.length; at += PIECE_BYTES) {
      const bytes = orUndefined(() => readSync(descriptor, piece, 0, Math.min(PIECE_BYTES, sink.length - at), at));
      sink.set(piece.subarray(0, bytes ?? 0), at);
    }
    closeSync(descriptor);
    const checked = (verified: string | null): void =>
      verified === null ? orUndefined(() => rmSync(file, { force: true })) : undefined;
    return Object.assign(sink, { checked });
  }

  get #index(): z.output<typeof indexSchema> | undefined {
    return readRebuildable(this.#file(INDEX), indexSchema);
  }

  #file(name: string): string {
    return path.join(this.#folder, name);
  }
}

function* piecesOf(bytes: Bytes): Generator<Uint8Array> {
  for (let at = 0; at < bytes.length; at += PIECE_BYTES)
    yield bytes.subarray(at, Math.min(bytes.length, at + PIECE_BYTES));
}
