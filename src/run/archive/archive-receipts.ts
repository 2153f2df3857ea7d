import { existsSync, rmSync } from 'node:fs';
import path from 'node:path';
import { Readable } from 'node:stream';
import type { SignedReceipt } from '../../coordinator/store/receipts.ts';
import type { RunStore } from '../../coordinator/store/run-store.ts';
import { isGenuine } from '../../protocol/receipts.ts';
import { RECEIPTS_FILE, readReceipts, receiptLine } from '../../report/receipts-file.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { runPublicKeyOf } from '../folder/run-key.ts';

/** Archives include receipts, so that they can be verified wherever the run is imported. */

/** Streams a run's receipts as JSON lines. */
export async function receiptsOf(store: RunStore, folder: string): Promise<Readable> {
  const publicKey = await runPublicKeyOf(folder);
  return Readable.from(
    (async function* () {
      for await (const page of store.allReceipts())
        yield page.map((each) => `${JSON.stringify(receiptLine(each, publicKey))}\n`).join('');
    })(),
  );
}

/** Imports the receipts signed with this run's key into the store. Those of another host stay in the run folder. */
export async function importReceipts(folder: string, store: RunStore): Promise<void> {
  const file = path.join(folder, RECEIPTS_FILE);
  if (!existsSync(file)) return;
  const publicKey = await runPublicKeyOf(folder);
  const others: string[] = [];
  let page: SignedReceipt[] = [];
  for await (const { receipt, signature, host } of readReceipts(file, () => {})) {
    if (host === publicKey && (await isGenuine(receipt, signature, publicKey))) {
      page.push({ receipt, signature });
      if (page.length < RECEIPTS_PAGE) continue;
      await store.addReceipts(page);
      page = [];
    } else others.push(`${JSON.stringify({ ...receipt, signature, host })}\n`);
  }
  if (page.length > 0) await store.addReceipts(page);
  if (others.length === 0) rmSync(file);
  else writeFileAtomic(file, others.join(''));
}

const RECEIPTS_PAGE = 1_000;
