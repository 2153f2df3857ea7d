import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { JournalCheck } from '../../src/market/core/ledger/journal.ts';
import { imbalanceOf } from '../../src/market/core/ledger/ledger.ts';
import { checkMarket, moves, play, WHAT } from './histories.ts';
import { World } from './world.ts';

it('for any command sequence, the ledger balances, all billing has receipts, and every status has a reason', async () => {
  const done = new Set<(typeof WHAT)[number]>();
  await fc.assert(
    fc.property(moves(150), (history) => {
      const world = new World({ feePermille: 20 });
      for (const name of ['A', 'B', 'C', 'D']) world.fund(name, 0.05);
      for (const [i, move] of history.entries()) {
        if (!play(world, move)) done.add(move.what);
        expect(imbalanceOf(world.market)).toBeUndefined();
        if (i % 10 === 0) checkMarket(world);
      }
      checkMarket(world);
      const check = new JournalCheck();
      for (const record of world.journal) check.take(record);
      check.end();
      const balances = (ledger: Pick<World['market'], 'accounts'>) =>
        Object.fromEntries([...ledger.accounts.entries()].map(([name, { balanceMicro }]) => [name, balanceMicro]));
      expect(balances(check.ledger)).toEqual(balances(world.market));
    }),
    { numRuns: 400 },
  );
  // The random histories reach most commands; rare ones may be missing.
  expect(done.size).toBeGreaterThan(0.7 * new Set(WHAT).size);
});
