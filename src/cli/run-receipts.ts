import type { SignedReceipt } from '../coordinator/store/receipts.ts';
import { HelioError } from '../errors.ts';
import type { ReceiptOfFile } from '../host/archive/receipt-lines.ts';
import { keptJobOf } from '../host/folder/run-file.ts';
import { runIdentity } from '../host/folder/run-identity.ts';
import { runPublicKeyOf } from '../host/folder/run-key.ts';
import { openStores } from '../host/folder/stores.ts';
import { lastServed } from '../host/network/addresses.ts';
import { askCoordinator } from './host-client.ts';

/** What the host of a run on this machine has signed, the newest first: asked of it, or read where nobody serves it now. */
export async function receiptsOf(folder: string, island?: string): Promise<readonly ReceiptOfFile[]> {
  const host = await runPublicKeyOf(folder);
  const query = island === undefined ? '' : `?island=${encodeURIComponent(island)}`;
  if (lastServed(folder) !== undefined) {
    try {
      const signed = await askCoordinator<readonly SignedReceipt[]>(folder, 'GET', `/v1/receipts${query}`);
      return signed.map((each) => ({ ...each, host }));
    } catch (error) {
      if (!(error instanceof HelioError) || error.code !== 'HELIO-4002') throw error;
    }
  }
  // Nobody serves it now: its store is read.
  const run = runIdentity(keptJobOf(folder).name, folder);
  const { store } = await openStores({ store: undefined, blobs: undefined }, folder, run);
  try {
    return (await store.receipts(island ?? null)).map((each) => ({ ...each, host }));
  } finally {
    await store.close();
  }
}
