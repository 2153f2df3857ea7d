import { createReadStream } from 'node:fs';
import { createInterface } from 'node:readline';
import { z } from 'zod';
import { receiptSchema } from '../../exchange/protocol/receipts.ts';
import type { ReceiptLine } from '../../island/node/storage/receipt-file.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import type { SignedReceipt } from '../store/receipts.ts';

/** Receipt files with one receipt per line, kept by islands and included in exported runs. */

export const RECEIPTS_FILE = 'receipts.jsonl';

export interface ReceiptOfFile extends SignedReceipt {
  /** Public key of the host that supposedly signed the receipt. Absent in files of earlier versions. */
  readonly host: string | undefined;
}

const lineSchema = z.object({ ...receiptSchema.shape, signature: z.string(), host: z.string().optional() });
/** Far longer than any valid receipt. */
const MAX_LINE_CHARS = 8_192;

export const receiptLine = ({ receipt, signature }: SignedReceipt, host: string): ReceiptLine => ({
  ...receipt,
  signature,
  host,
});

/**
 * Streams the receipts in a file.
 * @param cutOff called for each line that is not JSON, as left by a killed process or a full disk
 * @throws HelioError HELIO-3001 at a line that is not a receipt
 */
export async function* readReceipts(file: string, cutOff: (line: string) => void): AsyncIterable<ReceiptOfFile> {
  let number = 0;
  try {
    for await (const line of createInterface({ input: createReadStream(file), crlfDelay: Number.POSITIVE_INFINITY })) {
      number++;
      if (line === '') continue;
      const read = parse(line);
      if (read === 'cut off') cutOff(line);
      else yield read;
    }
  } catch (error) {
    if (error instanceof z.ZodError)
      throw new HelioError(
        'HELIO-3001',
        `${file}:${number} is not a valid receipt.`,
        'Restore the file from a backup.',
        {
          cause: error,
        },
      );
    throw explainSystemError(error, `read ${file}`);
  }
}

function parse(line: string): ReceiptOfFile | 'cut off' {
  if (line.length > MAX_LINE_CHARS) throw new z.ZodError([]);
  let json: unknown;
  try {
    json = JSON.parse(line);
  } catch {
    return 'cut off';
  }
  const { signature, host, ...receipt } = lineSchema.parse(json);
  return { receipt, signature, host };
}
