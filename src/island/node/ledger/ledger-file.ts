/**
 * One folder of a privacy ledger: `ledger.jsonl`, which only grows, and `ledger.head`, the length and hash of what was
 * committed. The head tells an append that a crash interrupted, which released nothing, from a damaged ledger.
 */
import { createHash, type Hash } from 'node:crypto';
import { closeSync, existsSync, fsyncSync, ftruncateSync, openSync, readSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { entrySchema, type LedgerEntry } from '../../../exchange/privacy/ledger/entries.ts';
import { tryParseJson } from '../../../util/attempt.ts';
import { explainSystemError, HelioError } from '../../../util/errors.ts';
import { isLocked, lockFile } from '../../../util/file-lock.ts';
import { bytesOf, makeFolder, syncFolder, writeFileAtomic } from '../../../util/files.ts';
import { readRecord, unlessDamaged } from '../../../util/json-file.ts';

const headSchema = z.object({ bytes: z.int().min(0), sha256: z.string() });
/** Each attempt waits a second. */
const MAX_LOCK_ATTEMPTS = 60;
const NEWLINE = 0x0a;

export class LedgerFile {
  readonly file: string;
  readonly #folder: string;
  readonly #head: string;
  /** The length and running hash of the complete lines read or written so far. */
  #bytes = 0;
  #hash: Hash = createHash('sha256');
  #lines = 0;

  constructor(folder: string) {
    this.#folder = folder;
    this.file = path.join(folder, 'ledger.jsonl');
    this.#head = path.join(folder, 'ledger.head');
  }

  /** Excludes other processes. Hold it around `readNew` and `append`. @returns the release */
  lock(): () => void {
    for (let attempt = 1; ; attempt++) {
      try {
        makeFolder(this.#folder);
        return lockFile(path.join(this.#folder, 'ledger.lock'));
      } catch (error) {
        if (isLocked(error) && attempt < MAX_LOCK_ATTEMPTS) continue;
        const problem = error instanceof HelioError ? error.what : `${(error as Error).message}.`;
        throw new HelioError(
          'HELIO-3004',
          `The privacy ledger in ${this.#folder} cannot be locked: ${problem}`,
          isLocked(error)
            ? 'End the process that holds it, and try again.'
            : 'Make that folder writable. If ledger.lock is damaged, delete that file alone.',
          { cause: error },
        );
      }
    }
  }

  /** The entries added since the last call. @throws HelioError HELIO-3001 if the ledger is damaged */
  readNew(): readonly LedgerEntry[] {
    if (this.#bytes === 0 && !existsSync(this.#head) && !existsSync(this.file)) return [];
    const head = unlessDamaged(() => readRecord(this.#head, headSchema));
    if (head === undefined) throw this.#damaged('ledger.head is missing or unreadable');
    const size = bytesOf(this.file);
    const committed = Math.max(head.bytes, this.#bytes);
    if (size < committed) throw this.#damaged(`it has ${size} bytes, but ${committed} were written`);
    const added = this.#readUpTo(size);
    const complete = added.subarray(0, added.lastIndexOf(NEWLINE) + 1);
    if (head.bytes >= this.#bytes) {
      const hash = this.#hash.copy().update(complete.subarray(0, head.bytes - this.#bytes));
      if (hash.digest('hex') !== head.sha256) throw this.#damaged('its content was changed');
    }
    const lines = complete.toString('utf8').split('\n').slice(0, -1);
    const entries = lines.map((line, i) => {
      const entry = entrySchema.safeParse(tryParseJson(line)).data;
      if (entry !== undefined) return entry;
      throw this.#damaged(`line ${this.#lines + i + 1} is invalid, or was written by a newer version`);
    });
    this.#advance(complete, lines.length);
    return entries;
  }

  /** Returns once the entries are on the disk. Call `readNew` first. @throws HelioError HELIO-3002 to 3004 */
  append(entries: readonly LedgerEntry[]): void {
    const added = Buffer.from(entries.map((entry) => `${JSON.stringify(entry)}\n`).join(''));
    const isFirst = this.#bytes === 0;
    try {
      if (isFirst) {
        this.#writeHead();
        for (const folder of [this.#folder, path.dirname(this.#folder)]) syncFolder(folder);
      }
      // Windows cannot truncate a file that was opened for appending.
      if (bytesOf(this.file) > this.#bytes) this.#using('r+', (file) => ftruncateSync(file, this.#bytes));
      this.#using('a', (file) => {
        writeFileSync(file, added);
        fsyncSync(file);
      });
      if (isFirst) syncFolder(this.#folder);
    } catch (error) {
      const explained = explainSystemError(error, `write ${this.file}`);
      if (explained.code !== 'HELIO-3003') throw explained;
      // The usual advice, to choose another folder, would begin a new budget.
      const remedy = `Make ${this.#folder} and its files writable. Until then this site releases nothing.`;
      throw new HelioError(explained.code, explained.what, remedy, { cause: error });
    }
    this.#advance(added, entries.length);
    this.#writeHead();
  }

  #advance(bytes: Uint8Array, lines: number): void {
    this.#hash.update(bytes);
    this.#bytes += bytes.length;
    this.#lines += lines;
  }

  #writeHead(): void {
    const head = { bytes: this.#bytes, sha256: this.#hash.copy().digest('hex') };
    writeFileAtomic(this.#head, `${JSON.stringify(head)}\n`, 0o600);
  }

  #readUpTo(size: number): Buffer {
    const added = Buffer.alloc(size - this.#bytes);
    if (added.length === 0) return added;
    try {
      this.#using('r', (file) => {
        for (let at = 0, read = 1; read > 0 && at < added.length; at += read)
          read = readSync(file, added, at, added.length - at, this.#bytes + at);
      });
    } catch (error) {
      throw explainSystemError(error, `read ${this.file}`);
    }
    return added;
  }

  #using(flags: string, task: (descriptor: number) => void): void {
    const descriptor = openSync(this.file, flags, 0o600);
    try {
      task(descriptor);
    } finally {
      closeSync(descriptor);
    }
  }

  #damaged(why: string): HelioError {
    return new HelioError(
      'HELIO-3001',
      `The privacy ledger ${this.file} is damaged: ${why}.`,
      `Restore ${this.#folder} from a backup. Until then the spent budget is unknown, and this site releases nothing.`,
    );
  }
}
