import { closeSync, existsSync, openSync, readSync, statSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import type { SignedReceipt } from '../../coordinator/store/receipts.ts';
import { SIGNATURE_PATTERN } from '../../protocol/identity.ts';
import { receiptSchema } from '../../protocol/receipts.ts';
import { RECEIPTS_FILE } from '../../report/receipt-lines.ts';

const lineSchema = receiptSchema.extend({ signature: z.string().regex(SIGNATURE_PATTERN) });
const MOST_BYTES = 4 * 2 ** 20;

/** Reads an island's account as it grows: each receipt once. */
export class NewReceipts {
  readonly #file: string;
  #read = 0;

  /** @param folder of the island's state */
  constructor(folder: string) {
    this.#file = path.join(folder, RECEIPTS_FILE);
  }

  /** @param most lines; the rest comes next time. What a host has signed wrongly, or a crash cut off, is left out */
  next(most: number): readonly SignedReceipt[] {
    if (!existsSync(this.#file)) return [];
    // It was full, and begins anew.
    if (statSync(this.#file).size < this.#read) this.#read = 0;
    const text = textFrom(this.#file, this.#read);
    const lines = text
      .slice(0, text.lastIndexOf('\n') + 1)
      .split('\n')
      .slice(0, -1)
      .slice(0, most);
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
    const buffer = Buffer.alloc(Math.min(MOST_BYTES, statSync(file).size - from));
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
