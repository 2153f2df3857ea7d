import { storedJobOf } from '../../config/run-file.ts';
import type { SignedReceipt } from '../../coordinator/store/receipts.ts';
import { lastServed } from '../../listener/addresses.ts';
import type { ReceiptOfFile } from '../../report/receipts-file.ts';
import { runIdentity } from '../../run-folder/run-identity.ts';
import { runPublicKeyOf } from '../../run-folder/run-key.ts';
import { openStores } from '../../run-folder/stores.ts';
import { isReportedFinished } from '../../run-folder/summary-file.ts';
import { HelioError } from '../../util/errors.ts';
import { askCoordinator } from './host-client.ts';

/** The signed receipts of a local run, newest first, from its host or from its store. */
export async function receiptsOf(folder: string, island?: string): Promise<readonly ReceiptOfFile[]> {
  const host = await runPublicKeyOf(folder);
  const query = island === undefined ? '' : `?island=${encodeURIComponent(island)}`;
  if (lastServed(folder) !== undefined) {
    try {
      const signed = await askCoordinator<readonly SignedReceipt[]>(folder, 'GET', `/v1/receipts${query}`);
      return signed.map((each) => ({ ...each, host }));
    } catch (error) {
      if (!(error instanceof HelioError)) throw error;
      // A host of many runs stays up after this one has finished.
      const isFinished = isReportedFinished(folder);
      if (error.code !== 'HELIO-4002' && !(error.code === 'HELIO-1005' && isFinished)) throw error;
    }
  }
  // The run is not being served, so its store can be opened.
  const run = runIdentity(storedJobOf(folder).name, folder);
  const { store } = await openStores({ store: undefined, blobs: undefined }, folder, run);
  try {
    return (await store.receipts(island ?? null)).map((each) => ({ ...each, host }));
  } finally {
    await store.close();
  }
}
