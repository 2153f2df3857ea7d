import { expect, it } from 'vitest';
import { newestReceipts } from '../../../src/market/agents/tenant/settlement.ts';
import { receiptOf } from '../world.ts';

it('selects the receipts that the market lacks, oldest first', () => {
  const signed = (key: string, merged: number, fragment = 0) => ({
    receipt: receiptOf('run', key, merged, 100, 0, fragment),
    signature: 's',
  });
  const all = [4, 3, 2, 1].flatMap((merged) => [signed('a', merged), signed('a', merged, 1), signed('b', merged)]);
  const handed = newestReceipts(all, ['a'], 150).map(({ receipt }) => [receipt.merged, receipt.fragment]);
  expect(handed).toEqual([
    [3, 0],
    [3, 1],
    [4, 0],
    [4, 1],
  ]);
});
