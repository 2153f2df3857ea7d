import type { ReceiptOfFile } from '../../coordinator/report/receipts-file.ts';
import { runPublicKeyOf } from '../../coordinator/run-folder/run-key.ts';
import { openStoresToRead } from '../../coordinator/run-folder/stores.ts';
import { isReportedFinished } from '../../coordinator/run-folder/summary-file.ts';
import { MAX_RECEIPTS, type SignedReceipt } from '../../coordinator/store/receipts.ts';
import { lastServed } from '../../host/listener/addresses.ts';
import { HelioError } from '../../util/errors.ts';
import { askCoordinator } from './host-client.ts';

/** The signed receipts of a local run, newest first, from its host or from its store. */
export async function receiptsOf(folder: string, island?: string): Promise<readonly ReceiptOfFile[]> {
  const host = await runPublicKeyOf(folder);
  const filter = island === undefined ? '' : `&island=${encodeURIComponent(island)}`;
  if (lastServed(folder) !== undefined) {
    try {
      const signed = await readPages((skip) => askCoordinator(folder, 'GET', `/v1/receipts?skip=${skip}${filter}`));
      return signed.map((each) => ({ ...each, host }));
    } catch (error) {
      if (!(error instanceof HelioError)) throw error;
      // A host of many runs stays up after this one has finished.
      const isFinished = isReportedFinished(folder);
      if (error.code !== 'HELIO-4002' && !(error.code === 'HELIO-1005' && isFinished)) throw error;
    }
  }
  // The run is not being served, so its store can be opened.
  const { store } = await openStoresToRead(folder);
  try {
    return (await readPages((skip) => store.receipts(island ?? null, skip))).map((each) => ({ ...each, host }));
  } finally {
    await store.close();
  }
}

/** Pages overlap if the run merges meanwhile. A host that ignores `skip` repeats its first page, which ends the loop. */
async function readPages(pageAt: (skip: number) => Promise<readonly SignedReceipt[]>): Promise<SignedReceipt[]> {
  const all = new Map<string, SignedReceipt>();
  for (let skip = 0; ; skip += MAX_RECEIPTS) {
    const known = all.size;
    const page = await pageAt(skip);
    for (const each of page) all.set(`${each.receipt.fragment} ${each.receipt.merged} ${each.receipt.island}`, each);
    if (page.length < MAX_RECEIPTS || all.size === known) return [...all.values()];
  }
}
