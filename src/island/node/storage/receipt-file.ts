import { appendFileSync, closeSync, openSync, readSync, statSync } from 'node:fs';
import path from 'node:path';
import type { Receipt } from '../../../exchange/protocol/receipts.ts';
import { explainSystemError } from '../../../util/errors.ts';
import { makeFolder } from '../../../util/files.ts';
import { renamePath } from '../../../util/platform/files.ts';

/** A stored receipt, with the host's signature and the key that it was verified against. */
export interface ReceiptLine extends Receipt {
  readonly signature: string;
  readonly host: string;
}

/** Size at which the receipt file is rotated. One older file is retained. */
const MAX_BYTES = 16 * 2 ** 20;

/** Appends the host's signed receipts to a JSON Lines file in the island's state folder. */
export class ReceiptFile {
  readonly #folderOf: (run: string) => string;
  #bytes: number | undefined;
  #count = 0;
  #file: string | undefined;

  constructor(folderOf: (run: string) => string) {
    this.#folderOf = folderOf;
  }

  /** Number of receipts stored by this process, and their file; undefined before the first. */
  get account(): { readonly count: number; readonly file: string } | undefined {
    return this.#file === undefined ? undefined : { count: this.#count, file: this.#file };
  }

  /** @throws HelioError HELIO-3002 to 3004 if the file cannot be written */
  add(receipt: ReceiptLine): void {
    const file = path.join(this.#folderOf(receipt.run), 'receipts.jsonl');
    const line = `${JSON.stringify(receipt)}\n`;
    try {
      makeFolder(path.dirname(file));
      this.#bytes ??= endWithLine(file);
      if (this.#bytes > MAX_BYTES) {
        renamePath(file, `${file}.1`);
        this.#bytes = 0;
      }
      appendFileSync(file, line);
      this.#bytes += line.length;
      this.#count++;
      this.#file = file;
    } catch (error) {
      throw explainSystemError(error, `write ${file}`);
    }
  }
}

/** Ends a line truncated by a crash or a full disk, so that it does not corrupt the next. Returns the file size. */
function endWithLine(file: string): number {
  const size = statSync(file, { throwIfNoEntry: false })?.size ?? 0;
  if (size === 0) return 0;
  const descriptor = openSync(file, 'r');
  const last = Buffer.alloc(1);
  readSync(descriptor, last, 0, 1, size - 1);
  closeSync(descriptor);
  if (last.toString() === '\n') return size;
  appendFileSync(file, '\n');
  return size + 1;
}
