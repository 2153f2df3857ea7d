import { expect, it } from 'vitest';
import { receiptsOf } from '../../src/cli/common/run-receipts.ts';
import { runIdentity } from '../../src/coordinator/run-folder/run-identity.ts';
import { openStores } from '../../src/coordinator/run-folder/stores.ts';
import { MAX_RECEIPTS } from '../../src/coordinator/store/receipts.ts';
import type { Receipt } from '../../src/exchange/protocol/receipts.ts';
import { newRuns, writeRun } from '../host/api/fixtures.ts';

it('reads every receipt of a run that has more than one page of them', async () => {
  const folder = await writeRun(newRuns(), 'sun', { stored: false, summary: false });
  const merges = MAX_RECEIPTS + 5;
  const signed = (island: string, merged: number) => ({
    receipt: { island, fragment: 0, merged, atS: merged } as Receipt,
    signature: '',
  });
  const { store } = await openStores({ store: undefined, blobs: undefined }, folder, runIdentity('sun', folder));
  await store.addReceipts([signed('barn', 0), ...Array.from({ length: merges }, (_, i) => signed('attic', i + 1))]);
  await store.close();

  const mergesOf = async (island?: string) => (await receiptsOf(folder, island)).map(({ receipt }) => receipt.merged);
  const newestFirst = Array.from({ length: merges }, (_, i) => merges - i);
  expect(await mergesOf()).toEqual([...newestFirst, 0]);
  expect(await mergesOf('attic')).toEqual(newestFirst);
});
