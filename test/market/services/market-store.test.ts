import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import type { Database } from '../../../src/coordinator/store/database.ts';
import { fundsOf } from '../../../src/market/core/ledger/accounts.ts';
import { JournalCheck } from '../../../src/market/core/ledger/journal.ts';
import { imbalanceOf } from '../../../src/market/core/ledger/ledger.ts';
import { statementOf } from '../../../src/market/core/ledger/statement.ts';
import type { CommandResult } from '../../../src/market/core/market.ts';
import { type Market, newMarket, restore, TABLES } from '../../../src/market/core/model/state.ts';
import { MarketStore } from '../../../src/market/server/market-store.ts';
import { storePlaces } from '../../coordinator/places.ts';
import { checkMarket, moves, play } from '../histories.ts';
import { keyOf, World } from '../world.ts';

const here = storePlaces();

/** All rows of a market. */
const rowsOf = (market: Market): unknown =>
  JSON.parse(
    JSON.stringify({
      head: market.head,
      ...Object.fromEntries(TABLES.map((table) => [table, Object.fromEntries(market[table].entries())])),
    }),
  );

async function load(store: MarketStore): Promise<Market> {
  const { rows, head } = await store.load();
  const market = newMarket();
  restore(market, rows, head);
  return market;
}

/**
 * A database that crashes at a given query. That transaction is lost or, if only the reply was lost, fully committed.
 */
function dying(database: Database, queries: number, isAnswerLost: boolean): Database {
  let left = queries;
  return {
    ...database,
    async transact(work) {
      if (left < 0) throw new Error('the process is dead');
      const result = await database.transact((transaction) =>
        work({
          query(sql, values) {
            if (--left < 0 && !isAnswerLost) throw new Error('the process was killed');
            return transaction.query(sql, values);
          },
        }),
      );
      if (left < 0) throw new Error('the process was killed before it heard of it');
      return result;
    },
  };
}

describe.each(here)('a market in %s', (_, newPlace) => {
  it('is unchanged after a restart, and its journal reproduces every statement', async () => {
    const place = newPlace();
    const store = await MarketStore.open(await place.open(), place.run);
    const world = new World();
    world.onDone = (done) => void store.write(done);
    world.fund('T', 20);
    world.fund('U', 1);
    const { order } = world.deploy('T');
    const lease = world.lease('T', 'P', order);
    world.pass(600);
    world.work('P', lease, 100_000);
    world.pass(600);
    await store.close();
    const again = await MarketStore.open(await place.open(), place.run);
    const market = await load(again);
    expect(rowsOf(market)).toEqual(rowsOf(world.market));
    const lines = statementOf(fundsOf(keyOf('P')), await again.recordsOf(fundsOf(keyOf('P'))));
    expect(lines).toMatchObject([{ amountMicro: 1_000, balanceMicro: 1_000, what: `work of ${lease}` }]);
    const check = new JournalCheck();
    for (const record of [...(await again.journal(0, 3)), ...(await again.journal(3, 1_000))]) check.take(record);
    check.end();
    expect(check.head).toEqual(market.head);
    await again.close();
  });

  it('rejects reads and writes after it has closed, with the error that agents retry', async () => {
    const place = newPlace();
    const store = await MarketStore.open(await place.open(), place.run);
    await store.close();
    const world = new World();
    const writes: Promise<void>[] = [];
    world.onDone = (done) => void writes.push(store.write(done));
    world.fund('T', 20);
    const outcomes = await Promise.allSettled([writes[0], store.load(), store.journal(0, 1)]);
    expect(outcomes).toMatchObject(Array(3).fill({ reason: { code: 'HELIO-4002' } }));
  });

  it('keeps every acknowledged command and no partial one, at any crash point', async () => {
    const death = fc.record({ queries: fc.nat(60), isAnswerLost: fc.boolean() });
    await fc.assert(
      fc.property(moves(120), fc.array(death, { minLength: 1, maxLength: 5 }), async (history, deaths) => {
        const place = newPlace();
        const world = new World();
        for (const [life, { queries, isAnswerLost }] of [...deaths, { queries: 1e9, isAnswerLost: false }].entries()) {
          const database = await place.open();
          const store = await MarketStore.open(database, place.run);
          Object.assign(world, { market: await load(store) });
          checkMarket(world);
          const mortal = await MarketStore.open(dying(database, queries + 12, isAnswerLost), place.run).catch(
            () => undefined,
          );
          let acknowledged = world.market.head.number;
          const writes: Promise<void>[] = [];
          world.onDone = (done: CommandResult) => {
            const written = mortal?.write(done) ?? Promise.reject(new Error('dead at once'));
            const noted = written.then(() => {
              acknowledged = Math.max(acknowledged, done.record?.number ?? 0);
            });
            writes.push(noted);
          };
          if (life === 0) for (const name of ['A', 'B', 'C', 'D']) world.fund(name, 0.05);
          const part = history.slice(
            Math.floor((life * history.length) / 6),
            Math.floor(((life + 1) * history.length) / 6),
          );
          for (const [i, move] of part.entries()) {
            play(world, move);
            if (i % 3 === 0) await Promise.allSettled(writes);
          }
          await Promise.allSettled(writes);
          await database.close();
          const reader = await MarketStore.open(await place.open(), place.run);
          const kept = await load(reader);
          expect(imbalanceOf(kept)).toBeUndefined();
          // A committed command may be unacknowledged, but never the reverse.
          expect(kept.head.number).toBeGreaterThanOrEqual(acknowledged);
          const check = new JournalCheck();
          for (const record of await reader.journal(0, 100_000)) check.take(record);
          expect(check.head).toEqual(kept.head);
          const balances = (market: Pick<Market, 'accounts'>) =>
            Object.fromEntries([...market.accounts.entries()].map(([name, { balanceMicro }]) => [name, balanceMicro]));
          expect(balances(check.ledger)).toEqual(balances(kept));
          await reader.close();
        }
      }),
      { numRuns: 8 },
    );
  });

  it('rejects all writes after a failed one, until it is reloaded', async () => {
    const place = newPlace();
    const database = await place.open();
    let isFull = false;
    const store = await MarketStore.open(
      { ...database, transact: (work) => (isFull ? Promise.reject(new Error('full')) : database.transact(work)) },
      place.run,
    );
    const world = new World();
    const writes: Promise<void>[] = [];
    world.onDone = (done) => void writes.push(store.write(done));
    isFull = true;
    world.fund('T', 1);
    await Promise.allSettled(writes);
    isFull = false;
    world.fund('T', 2);
    expect((await Promise.allSettled(writes)).map(({ status }) => status)).toEqual(['rejected', 'rejected']);
    Object.assign(world, { market: await load(store) });
    world.fund('T', 3);
    await writes.at(-1);
    expect([world.funds('T'), (await load(store)).head.number]).toEqual([3, 1]);
    await database.close();
  });

  it('of a newer version is refused, and left as it is', async () => {
    const place = newPlace(true);
    const database = await place.open();
    await (await MarketStore.open(database, place.run)).load();
    await database.transact((transaction) =>
      transaction.query("UPDATE helio_meta SET value = '2' WHERE name = 'market schema'"),
    );
    await expect(MarketStore.open(database, place.run)).rejects.toMatchObject({ code: 'HELIO-3001' });
    await database.close();
  });

  it.each([
    ['of an unknown table', "kind = 'futures'"],
    ['that is truncated', "value = '{\"balance'"],
  ])('with a row %s is refused rather than opened without that row', async (_, change) => {
    const place = newPlace(true);
    const database = await place.open();
    const store = await MarketStore.open(database, place.run);
    const world = new World();
    const writes: Promise<void>[] = [];
    world.onDone = (done) => writes.push(store.write(done));
    world.fund('T', 3);
    await Promise.all(writes);
    await database.transact((transaction) =>
      transaction.query(`UPDATE helio_market_rows SET ${change} WHERE id = $1`, [fundsOf(keyOf('T'))]),
    );
    await expect(store.load()).rejects.toMatchObject({ code: 'HELIO-3001' });
    await database.close();
  });
});
