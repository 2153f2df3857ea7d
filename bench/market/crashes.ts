import path from 'node:path';
import type { Database } from '../../src/coordinator/store/database.ts';
import { openSqlite } from '../../src/coordinator/store/sqlite.ts';
import { imbalanceOf } from '../../src/market/core/ledger/ledger.ts';
import { type CommandRequest, type CommandResult, executeCommand, tick } from '../../src/market/core/market.ts';
import { type Market, newMarket, restore } from '../../src/market/core/model/state.ts';
import { MarketStore } from '../../src/market/server/market-store.ts';
import { HelioError } from '../../src/util/errors.ts';
import { seededRandom } from '../../src/util/random.ts';
import { receiptOf } from '../../test/market/world.ts';
import { bidFor, keyOf, offerOf, orderFor } from './people.ts';

/**
 * A market whose process dies again and again, between any two writes of its store. Whoever had no answer asks again, as participants do. In the end every account has
 * to be what it is in a market that nothing ever happened to: then nothing was lost, and nothing was paid twice.
 */
export interface Survived {
  readonly crashes: number;
  readonly commands: number;
  /** Times at which the books did not add up, or something was gone that had been answered. */
  readonly faults: number;
  /** Accounts that differ at the end. */
  readonly differing: number;
}

const BEGIN_S = 1_800_000_000;
const PEOPLE = 5;
/** As many commands as a moment has: they share a transaction. */
const AT_ONCE = 3;
/** A life has so many writes at most; to begin one takes nine. */
const MOST_WRITES = 40;

type Step = (market: Market) => CommandResult;

export async function surviveCrashes(folder: string, crashes: number): Promise<Survived> {
  const file = path.join(folder, 'crashes.sqlite');
  const random = seededRandom(7);
  const untouched = newMarket();
  let [commands, faults, answered] = [0, 0, 0];
  let waiting: readonly Step[] = [];
  for (let life = 0; life < crashes; life++) {
    const database = openSqlite(file);
    const mortal = dying(database, Math.floor(random.uniform() * MOST_WRITES), random.uniform() < 0.5);
    try {
      const store = await MarketStore.open(mortal.database, 'bench');
      const { rows, head } = await store.load();
      const market = newMarket();
      restore(market, rows, head);
      if (imbalanceOf(market) !== undefined || head.number < answered) faults++;
      for (;;) {
        if (waiting.length === 0) {
          waiting = Array.from({ length: AT_ONCE }, (_, i) => stepOf(commands + i));
          for (const step of waiting) step(untouched);
          commands += AT_ONCE;
        }
        const done = waiting.flatMap((step) => again(step, market) ?? []);
        await Promise.all(done.map((each) => store.write(each)));
        answered = market.head.number;
        waiting = [];
      }
    } catch (error) {
      if (!mortal.isDead()) throw error;
    } finally {
      await database.close();
    }
  }
  const store = await MarketStore.open(openSqlite(file), 'bench');
  const { rows, head } = await store.load();
  await store.close();
  const market = newMarket();
  restore(market, rows, head);
  for (const step of waiting) again(step, market);
  return { crashes, commands, faults, differing: differing(market, untouched) };
}

/** What was done before its answer was lost is refused now: that is the answer. */
function again(step: Step, market: Market): CommandResult | undefined {
  try {
    return step(market);
  } catch (error) {
    if (error instanceof HelioError && error.code === 'HELIO-7002') return undefined;
    throw error;
  }
}

/** A database whose process dies at some write: of that transaction nothing is there, or all of it when only the answer was lost. */
function dying(database: Database, writes: number, isAnswerLost: boolean) {
  let left = writes;
  const mortal: Database = {
    ...database,
    async transact(work) {
      const result = await database.transact((transaction) =>
        work({
          query(sql, values) {
            if (--left < 0 && !isAnswerLost) throw new Error('the process was killed');
            return transaction.query(sql, values);
          },
        }),
      );
      if (left < 0) throw new Error('the process was killed');
      return result;
    },
  };
  return { database: mortal, isDead: () => left < 0 };
}

/** Of each account that two markets do not have alike, one. */
function differing(a: Market, b: Market): number {
  const names = new Set([a, b].flatMap(({ accounts }) => [...accounts.entries()].map(([name]) => name)));
  const balance = ({ accounts }: Market, name: string): string => JSON.stringify(accounts.get(name));
  return [...names].filter((name) => balance(a, name) !== balance(b, name)).length;
}

/** What people do one after the other: a deployment from its order to its end, with payments in and out. The same number is the same command. */
function stepOf(number: number): Step {
  const deal = Math.floor(number / DEAL.length);
  const nowS = BEGIN_S + 20 * number;
  const tenant = keyOf('t', deal % PEOPLE);
  const provider = keyOf('p', (deal * 3) % PEOPLE);
  const make = DEAL[number % DEAL.length]!;
  const asked = make({ deal, tenant, provider, nowS });
  const around = { nowS, heardS: () => nowS };
  if (asked === undefined) return (market) => tick(market, nowS, () => nowS, deal % 10 === 0);
  return (market) => executeCommand(market, { ...asked, ...around, id: asked.id ?? `c${number}` });
}

interface Parties {
  readonly deal: number;
  readonly tenant: string;
  readonly provider: string;
  readonly nowS: number;
}
type Part = Pick<CommandRequest, 'by' | 'command' | 'receipts'> & { readonly id?: string };

const work = ({ deal, provider, nowS }: Parties, merged: number): Part => ({
  by: provider,
  command: { kind: 'work', lease: `b${deal}`, receipts: [] },
  receipts: [receiptOf(`run-${deal}`, keyOf('i', deal), merged, 1_000 + deal, nowS)],
});

/** Undefined: time passes. */
const DEAL: readonly ((parties: Parties) => Part | undefined)[] = [
  ({ deal, tenant }) => ({
    by: null,
    command: { kind: 'top-up', account: tenant, amountMicro: 2e6, reference: `${deal}` },
  }),
  ({ provider }) => ({ by: provider, command: { kind: 'offer', offer: { ...offerOf(0.5, 0.5), islands: 100 } } }),
  ({ deal, tenant }) => ({ by: tenant, id: `d${deal}`, command: orderFor(deal, 0, 1) }),
  ({ deal, provider }) => ({ by: provider, id: `b${deal}`, command: bidFor(`d${deal}.1.1`) }),
  ({ deal, tenant }) => ({ by: tenant, command: { kind: 'accept', bid: `b${deal}`, islands: 1, invitation: 'x' } }),
  ({ deal, provider }) => ({
    by: provider,
    command: { kind: 'islands', lease: `b${deal}`, islands: [{ key: keyOf('i', deal), signature: '' }] },
  }),
  (parties) => work(parties, 1),
  (parties) => work(parties, 2),
  ({ deal, tenant }) => ({ by: tenant, command: { kind: 'confirm', lease: `b${deal}`, tokens: 1_000 + deal } }),
  (parties) => work(parties, 3),
  ({ deal, tenant }) => ({
    by: tenant,
    command: { kind: 'close-deployment', deployment: `d${deal}`, because: 'run-is-over' },
  }),
  () => undefined,
  // A tenant would have to wait for half an hour.
  ({ deal, provider }) => ({
    by: null,
    command: { kind: 'top-up', account: provider, amountMicro: 2e6, reference: `${deal} back` },
  }),
  ({ deal, provider }) => ({
    by: provider,
    id: `o${deal}`,
    command: { kind: 'payout', amountMicro: 1_000 + deal, to: 'a bank' },
  }),
  ({ deal }) => ({ by: null, command: { kind: 'end-payout', payout: `o${deal}`, paid: deal % 3 > 0 } }),
];
