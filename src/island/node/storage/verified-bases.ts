import { createHash } from 'node:crypto';
import { closeSync, existsSync, fstatSync, openSync, readdirSync, readSync, rmSync } from 'node:fs';
import { open } from 'node:fs/promises';
import path from 'node:path';
import { z } from 'zod';
import { orUndefined } from '../../../util/attempt.ts';
import { writeFileAtomic } from '../../../util/files.ts';
import { readRebuildable } from '../../../util/json-file.ts';

/** A smaller base is hashed in a fraction of a second. */
const MIN_BYTES = 2 ** 24;
const SAMPLES = 64;
const SAMPLE_BYTES = 4_096;
/** A disk can also damage a file without changing its metadata. */
const MAX_AGE_MS = 30 * 86_400_000;

const recordSchema = z.object({ fingerprint: z.string(), verifiedAtMs: z.number() });

/**
 * Records which cached bases have matched their hash, because hashing 16 GB takes minutes. A record holds while its
 * file has the same fingerprint. Any failure here only means that the base is hashed again.
 */
export class VerifiedBases {
  readonly #cache: string;
  readonly #folder: string;

  constructor(cacheFolder: string) {
    this.#cache = cacheFolder;
    this.#folder = path.join(cacheFolder, 'verified');
  }

  has(file: string): boolean {
    return this.#validRecord(file) !== undefined;
  }

  /**
   * Flushes the file first, because a power failure could otherwise keep the record and lose the content.
   * @param fingerprint of the file as it was hashed
   */
  async add(file: string, fingerprint: string | undefined): Promise<void> {
    if (fingerprint === undefined) return;
    try {
      // Windows flushes only through a handle that may write.
      const handle = await open(file, 'r+');
      await handle.sync().finally(() => handle.close());
    } catch {
      return;
    }
    this.#write(file, { fingerprint, verifiedAtMs: Date.now() });
  }

  /** Keeps a valid record valid through `touch`, which changes only the file's times. */
  keepThrough(file: string, touch: () => void): void {
    const record = this.#validRecord(file);
    touch();
    const fingerprint = record && fingerprintOf(file);
    if (fingerprint !== undefined) this.#write(file, { ...record!, fingerprint });
  }

  /** Deletes the records of deleted bases. */
  prune(): void {
    for (const name of orUndefined(() => readdirSync(this.#folder)) ?? [])
      if (name.endsWith('.json') && !existsSync(path.join(this.#cache, path.basename(name, '.json'))))
        orUndefined(() => rmSync(path.join(this.#folder, name)));
  }

  #validRecord(file: string): z.output<typeof recordSchema> | undefined {
    const record = readRebuildable(this.#recordFile(file), recordSchema);
    const isRecent = record !== undefined && Math.abs(Date.now() - record.verifiedAtMs) < MAX_AGE_MS;
    return isRecent && record.fingerprint === fingerprintOf(file) ? record : undefined;
  }

  #write(file: string, record: z.output<typeof recordSchema>): void {
    orUndefined(() => writeFileAtomic(this.#recordFile(file), `${JSON.stringify(record)}\n`));
  }

  #recordFile(file: string): string {
    return path.join(this.#folder, `${path.basename(file)}.json`);
  }
}

/** Covers a file's inode, size, times and samples of its content. Undefined for a small or unreadable file. */
export function fingerprintOf(file: string): string | undefined {
  return orUndefined(() => {
    const descriptor = openSync(file, 'r');
    try {
      const { ino, size, mtimeNs, ctimeNs } = fstatSync(descriptor, { bigint: true });
      if (size < MIN_BYTES) return undefined;
      const hash = createHash('sha256').update([ino, size, mtimeNs, ctimeNs].join());
      const sample = new Uint8Array(SAMPLE_BYTES);
      for (let i = 0; i < SAMPLES; i++) {
        const position = Math.floor((Number(size) * i) / SAMPLES);
        hash.update(sample.subarray(0, readSync(descriptor, sample, { position })));
      }
      return hash.digest('hex');
    } finally {
      closeSync(descriptor);
    }
  });
}
