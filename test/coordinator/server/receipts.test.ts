import { afterEach, expect, it } from 'vitest';
import { Receipts } from '../../../src/coordinator/server/receipts.ts';
import { SqlRunStore } from '../../../src/coordinator/store/sql-store.ts';
import { openSqlite } from '../../../src/coordinator/store/sqlite.ts';
import { newFile } from '../places.ts';

const DAY_S = 86_400;
const NOW_S = 1_800_000_000;

let store: SqlRunStore;
afterEach(() => store.close());

/** The days on which old receipts are purged, given merges on these days. */
async function purgedOf(mergedAtDays: readonly number[]): Promise<readonly number[]> {
  store = await SqlRunStore.open(await openSqlite(newFile()), 'r');
  const purged: number[] = [];
  let nowS = 0;
  const receipts = new Receipts({
    run: 'r',
    sign: async () => 'signature',
    nowS: () => nowS,
    store,
  });
  for (const [i, day] of mergedAtDays.entries()) {
    nowS = NOW_S + day * DAY_S;
    const claimed = { steps: 1, tokens: 1, form: 'update', codec: 'f32' };
    receipts.handedIn(0, 'a', { key: 'k', version: i, round: i + 1, claimed, hash: 'h', signature: 's' });
    const { signed, purgeAtS } = await receipts.sign(0, i + 1, [{ island: 'a', weight: 1, steps: 1, tokens: 1 }]);
    if (purgeAtS !== undefined) purged.push((purgeAtS - NOW_S) / DAY_S);
    await store.addReceipts(signed, purgeAtS);
  }
  expect(await store.receipts(null)).toHaveLength(mergedAtDays.length);
  return purged;
}

it('old receipts are purged once a day, however many merges there are', async () => {
  const everyQuarter = Array.from({ length: 200 }, (_, i) => i / 96);
  expect(await purgedOf(everyQuarter)).toEqual([0, 1, 2]);
});

it('old receipts are still purged after a clock that was far ahead is corrected', async () => {
  expect(await purgedOf([0, 3_000, 0.5, 0.75, 1.5])).toEqual([0, 3_000, 0.5, 1.5]);
});
