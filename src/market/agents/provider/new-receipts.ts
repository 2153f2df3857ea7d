import { closeSync, existsSync, openSync, readSync, statSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import type { SignedReceipt } from '../../../coordinator/store/receipts.ts';
import { SIGNATURE_PATTERN } from '../../../protocol/identity.ts';
import { receiptSchema } from '../../../protocol/receipts.ts';
import { RECEIPTS_FILE } from '../../../report/receipts-file.ts';

const lineSchema = receiptSchema.extend({ signature: z.string().regex(SIGNATURE_PATTERN) });
const MAX_READ_BYTES = 4 * 2 ** 20;

/** Tails an island's receipts file, and returns each receipt once. */
export class NewReceipts {
  readonly #file: string;
  #read = 0;

  /** @param folder the island's state folder */
  constructor(folder: string) {
    this.#file = path.join(folder, RECEIPTS_FILE);
  }

  /** Reads up to `maxLines` new lines. Malformed lines, such as those truncated by a crash, are skipped. */
  next(maxLines: number): readonly SignedReceipt[] {
    if (!existsSync(this.#file)) return [];
    // The file was rotated.
    if (statSync(this.#file).size < this.#read) this.#read = 0;
    const text = textFrom(this.#file, this.#read);
    const lines = text
      .slice(0, text.lastIndexOf('\n') + 1)
      .split('\n')
      .slice(0, -1)
      .slice(0, maxLines);
    this.#read += lines.reduce((sum, line) => sum + Buffer.byteLength(line) + 1, 0);
    return lines.flatMap((line) => {
      const { success, data } = lineSchema.safeParse(parsed(line));
      if (!success) return [];
      const { signature, ...receipt } = data;
      return [{ receipt, signature }];
    });
  }
}

function textFrom(file: string, from: number): string {
  const descriptor = openSync(file, 'r');
  try {
    const buffer = Buffer.alloc(Math.min(MAX_READ_BYTES, statSync(file).size - from));
    return buffer.toString('utf8', 0, readSync(descriptor, buffer, 0, buffer.length, from));
  } finally {
    closeSync(descriptor);
  }
}

function parsed(line: string): unknown {
  try {
    return JSON.parse(line);
  } catch {
    return undefined;
  }
}
