import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { Budgets, transferOf } from '../../../src/host/community/budgets.ts';
import { openDatabase } from '../../../src/host/community/database.ts';
import { type JobRecord, NO_PROGRESS, type Outcome, trialIdOf } from '../../../src/host/community/job-record.ts';
import { JobStore } from '../../../src/host/community/job-store.ts';
import { rankingOf } from '../../../src/host/community/successive-halving.ts';
import { judgeTrial, keepSpending, passOnBudget } from '../../../src/host/community/sweep-trials.ts';
import type { Command } from '../../../src/market/core/model/commands.ts';
import type { Market } from '../../../src/market/core/model/state.ts';
import { MarketHost } from '../../../src/market/server/market-host.ts';
import { keyOf, World } from '../../market/world.ts';

const SWEEP = `sweep-${'a'.repeat(10)}-${'b'.repeat(14)}`;
const payer = keyOf('T');

/** Running trials of 8 steps, in a real database. */
async function openSweep(count: number) {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-trials-'));
  const database = await openDatabase(folder, undefined);
  const market = await MarketHost.open({ folder, store: undefined, onFault: expect.unreachable });
  onTestFinished(async () => {
    await Promise.all([database.close(), market.close()]);
    rmSync(folder, { recursive: true });
  });
  const store = new JobStore(database.ask);
  const budgets = new Budgets(market, store);
  const ids = Array.from({ length: count }, (_, index) => trialIdOf(SWEEP, index));
  const jobOf = (id: string, index: number) => ({
    ...{
      id,
      tenant: 't',
      stage: 'running',
      createdMs: index,
      deadlineS: 1e11,
      settleAtS: null,
      outcome: null,
      plan: { steps: 8 },
    },
    ...{ payer, account: keyOf('ABC'[index % 3]!), budgetMicro: 100, fundedMicro: 0, ...transferOf({ id }, 100) },
    progress: NO_PROGRESS,
    trial: { sweep: SWEEP, index, earlyStopping: true, isManaged: true, rungs: 0, grants: {} },
  });
  await store.addAll(ids.map((id, i) => ({ job: jobOf(id, i) as unknown as JobRecord, file: '', requestKey: null })));
  return {
    store,
    budgets,
    ids,
    /** @returns whether the trial continues */
    async validate(index: number, step: number, validationLoss: number): Promise<boolean> {
      await store.log(ids[index]!, 'info', 'validated', { step, validationLoss });
      await judgeTrial(store, ids[index]!, step, validationLoss);
      return (await store.find(ids[index]!))!.outcome === null;
    },
    async fund(): Promise<void> {
      await budgets.grant(payer, 100 * count, 'a grant');
      for (const job of await store.trialsOf(SWEEP)) await budgets.complete(job);
    },
    /** Pays a provider, and settles the trial as the scheduler does. */
    async end(index: number, outcome: Outcome, amountMicro: number, validationLoss = 1): Promise<JobRecord> {
      const progress = { ...NO_PROGRESS, validationLoss };
      const job = await store.update(ids[index]!, () => ({ stage: 'ended', outcome, progress }));
      const reference = `work ${index} ${amountMicro}`;
      await market.operate({ kind: 'transfer', from: job.account, to: keyOf('P'), amountMicro, reference }, reference);
      return budgets.settle(job);
    },
    states: async () =>
      (await store.trialsOf(SWEEP)).map(({ stage, budgetMicro, fundedMicro }) => [stage, budgetMicro, fundedMicro]),
  };
}

it('stops the same trials at the same steps as Optuna', async () => {
  // Optuna 5.1.0, SuccessiveHalvingPruner(min_resource=1, reduction_factor=2), on the losses below.
  const expected = [8, 1, 8, 1, 1, 2, 1, 1, 2, 1, 4, 1, 1, 2, 1, 8, 1, 1, 2, 1, 1, 2, 1, 8];
  const { validate } = await openSweep(expected.length);
  const reached: number[] = [];
  for (const t of expected.keys()) {
    let step = 1;
    while (step < 8 && (await validate(t, step, ((t * 7 + 5) % 11) / 4 + ((t * 5 + 3) % 13) / step))) step++;
    reached.push(step);
  }
  expect(reached).toEqual(expected);
});

it('compares at the ranked step when the others validated elsewhere, and ignores those that are behind', () => {
  const curve = (...points: number[][]) => points.map(([fraction, loss]) => ({ fraction: fraction!, loss: loss! }));
  const others = [curve([0.2, 4], [0.4, 2]), curve([0, 9], [0.1, 0])];
  expect(rankingOf({ fraction: 0.3, loss: 2.9 }, others)).toEqual({ rank: 1, of: 2, continues: true });
  expect(rankingOf({ fraction: 0.3, loss: 3.1 }, others)).toEqual({ rank: 2, of: 2, continues: false });
});

it('does not stop the last trial, even if its curve crosses that of a stopped one', async () => {
  const { validate, store, ids } = await openSweep(2);
  expect([await validate(0, 1, 5), await validate(1, 1, 6)]).toEqual([true, false]);
  await store.log(ids[1]!, 'info', 'the final validation', { step: 2, validationLoss: 1 });
  expect(await validate(0, 2, 4)).toBe(true);
});

const PRUNED: Outcome = { state: 'stopped', reason: 'pruned' };
const BUDGET: Outcome = { state: 'stopped', reason: 'budget' };

it("shares a stopped trial's budget once, although the process dies in between", async () => {
  const { store, budgets, fund, end, states } = await openSweep(3);
  await fund();
  const donor = await end(0, PRUNED, 19);
  let transfers = 0;
  const dying = {
    available: (account: string) => budgets.available(account),
    complete: (job: JobRecord) =>
      job.pendingTransfer !== null && transfers++ === 0 ? Promise.reject(new Error('killed')) : budgets.complete(job),
  } as Budgets;
  await expect(passOnBudget(store, dying, donor)).rejects.toThrow('killed');
  await budgets.complete((await store.trialsOf(SWEEP))[1]!);
  for (let again = 0; again < 2; again++) await passOnBudget(store, budgets, (await store.find(donor.id))!);
  expect(await states()).toEqual([
    ['ended', 19, 19],
    ['running', 140, 140],
    ['running', 141, 141],
  ]);
  expect(await budgets.available(payer)).toBe(0);
});

it('continues the best trial that ran out of credits, but not with the credits of another such trial', async () => {
  const { store, budgets, fund, end, states } = await openSweep(3);
  await fund();
  await passOnBudget(store, budgets, await end(0, BUDGET, 100, 3));
  await passOnBudget(store, budgets, await end(1, BUDGET, 98, 2));
  await passOnBudget(store, budgets, await end(2, PRUNED, 30));
  expect(await states()).toEqual([
    ['ended', 100, 100],
    ['queued', 170, 170],
    ['ended', 30, 30],
  ]);
});

it('does not pass on credits that a dispute may still cost', async () => {
  const { store, budgets, fund, end } = await openSweep(2);
  await fund();
  await budgets.grant(payer, 1_000, 'other credits');
  // Of the 50 that were not refunded, 30 are withheld.
  await passOnBudget(store, budgets, { ...(await end(0, PRUNED, 50)), spentMicro: 20 });
  expect(await budgets.available(payer)).toBe(1_000);
});

it('charges no more than the budget for a round that cost more', async () => {
  const { store, ids } = await openSweep(1);
  const world = new World();
  const market = {
    look: async (at: (market: Market) => unknown) => at(world.market),
    operate: async (command: Command) => world.do(null, command),
  };
  const budgets = new Budgets(market as unknown as MarketHost, store);
  world.fund('T', 1);
  const job = await budgets.complete((await store.find(ids[0]!))!);
  const { deployment, order } = world.deploy('A', { depositMicro: 100 });
  const lease = world.lease('A', 'P', order);
  world.pass(100);
  world.work('P', lease, 100_000);
  world.do('A', { kind: 'confirm', lease, tokens: 100_000 });
  world.do('A', { kind: 'close-deployment', deployment, because: 'run-is-over' });
  expect(world.market.leases.get(lease)!.billedMicro).toBe(1_000);
  expect(await budgets.settle(job)).toMatchObject({ spentMicro: 100 });
  expect(await budgets.available(payer)).toBe(1e6 - 100);
});

it('keeps what deleted trials have spent in a trial that remains', async () => {
  const { store, fund, end } = await openSweep(3);
  await fund();
  for (const [index, spentMicro] of [19, 30].entries()) {
    const { id } = await end(index, PRUNED, spentMicro);
    await keepSpending(store, await store.update(id, () => ({ stage: 'deleting' })));
  }
  expect((await store.trialsOf(SWEEP)).map(({ trial }) => trial!.deletedMicro)).toEqual([49]);
});
