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
import { bidFor, keyOf, offerOf, orderFor } from './participants.ts';

/**
 * Crash-consistency test: kills the market repeatedly between store writes, and retries unacknowledged commands as
 * clients do. All final balances must match a market that never crashed, so no payment was lost or duplicated.
 */
export interface Survived {
  readonly crashes: number;
  readonly commands: number;
  /** Restarts at which the ledger was unbalanced or an acknowledged command was missing. */
  readonly faults: number;
  /** Accounts that differ at the end. */
  readonly differing: number;
}

const BEGIN_S = 1_800_000_000;
const PARTICIPANTS = 5;
/** Commands per batch; they share a transaction. */
const BATCH_SIZE = 3;
/** Maximum writes before a crash. Start-up takes nine. */
const MAX_WRITES = 40;

type Step = (market: Market) => CommandResult;

export async function surviveCrashes(folder: string, crashes: number): Promise<Survived> {
  const file = path.join(folder, 'crashes.sqlite');
  const random = seededRandom(7);
  const reference = newMarket();
  let [commands, faults, acknowledged] = [0, 0, 0];
  let waiting: readonly Step[] = [];
  for (let life = 0; life < crashes; life++) {
    const database = openSqlite(file);
    const crashing = crashingDatabase(database, Math.floor(random.uniform() * MAX_WRITES), random.uniform() < 0.5);
    try {
      const store = await MarketStore.open(crashing.database, 'bench');
      const { rows, head } = await store.load();
      const market = newMarket();
      restore(market, rows, head);
      if (imbalanceOf(market) !== undefined || head.number < acknowledged) faults++;
      for (;;) {
        if (waiting.length === 0) {
          waiting = Array.from({ length: BATCH_SIZE }, (_, i) => stepOf(commands + i));
          for (const step of waiting) step(reference);
          commands += BATCH_SIZE;
        }
        const done = waiting.flatMap((step) => applyOnce(step, market) ?? []);
        await Promise.all(done.map((each) => store.write(each)));
        acknowledged = market.head.number;
        waiting = [];
      }
    } catch (error) {
      if (!crashing.isDead()) throw error;
    } finally {
      await database.close();
    }
  }
  const store = await MarketStore.open(openSqlite(file), 'bench');
  const { rows, head } = await store.load();
  await store.close();
  const market = newMarket();
  restore(market, rows, head);
  for (const step of waiting) applyOnce(step, market);
  return { crashes, commands, faults, differing: differing(market, reference) };
}

/** Runs a step. HELIO-7002 means that it was already applied before its response was lost. */
function applyOnce(step: Step, market: Market): CommandResult | undefined {
  try {
    return step(market);
  } catch (error) {
    if (error instanceof HelioError && error.code === 'HELIO-7002') return undefined;
    throw error;
  }
}

/**
 * A database that crashes after `writes` queries. The transaction rolls back, or with `isAnswerLost` commits
 * unacknowledged.
 */
function crashingDatabase(database: Database, writes: number, isAnswerLost: boolean) {
  let left = writes;
  const crashing: Database = {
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
  return { database: crashing, isDead: () => left < 0 };
}

/** Number of accounts that differ between two markets. */
function differing(a: Market, b: Market): number {
  const names = new Set([a, b].flatMap(({ accounts }) => [...accounts.entries()].map(([name]) => name)));
  const balance = ({ accounts }: Market, name: string): string => JSON.stringify(accounts.get(name));
  return [...names].filter((name) => balance(a, name) !== balance(b, name)).length;
}

/** Command `number` of a deterministic workload: deployments from order to close, with top-ups and payouts. */
function stepOf(number: number): Step {
  const deal = Math.floor(number / DEAL.length);
  const nowS = BEGIN_S + 20 * number;
  const tenant = keyOf('t', deal % PARTICIPANTS);
  const provider = keyOf('p', (deal * 3) % PARTICIPANTS);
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

/** The steps of one deployment; undefined is a clock tick. */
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
  // The provider requests the payout, because a tenant would have to wait half an hour.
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
