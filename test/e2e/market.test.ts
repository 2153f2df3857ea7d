import { expect, it } from 'vitest';
import { readEarnings } from '../../src/energy/provider/overview/daily-counts.ts';
import type { StatementLine } from '../../src/market/core/ledger/statement.ts';
import { runWarm, tinyRun } from './command.ts';
import { ALWAYS, openedMarket, sumOf, type Trained } from './on-market.ts';

/** Each `status` is a whole command. */
const SLOWLY = { interval: 500 };

it('rents islands from two homes, trains on them, and pays each for its merged work', async () => {
  const { folder, homeOf, market, ask, mine, provide, operate, fund, train } = await openedMarket();
  const homes = ['attic', 'barn'];
  const providers = await Promise.all(
    homes.map((name, i) => provide(name, '--price', `${i + 1}`, '--grace-period', '1s', '--name', name, ...ALWAYS)),
  );
  const status = async () => (await runWarm(['status'], folder, { HELIOTROPE_HOME: homeOf('attic') })).stdout;
  await expect.poll(status, SLOWLY).toContain('attic: Waiting for a job');
  await fund('tenant', '5');
  const file = tinyRun(folder, 'rented', { islands: 2, stop: { steps: 60 }, sample: { tokens: 1 } });
  const trained = await train('tenant', file, '--budget', '2', '--max-carbon', '600').done;
  expect(trained, trained.stdout).toMatchObject({ status: 0, stderr: expect.stringContaining('2 of 2 offers fit') });
  const { rented, tokens, islandDetails } = JSON.parse(trained.stdout) as Trained;
  expect(rented.leases.length).toBe(2);
  expect(rented.tokens).toBe(tokens);

  // Each home was paid the cost of its lease, and the tenant keeps the remainder.
  let paid = 0;
  for (const home of homes) {
    const lines = await ask<readonly StatementLine[]>(home, 'ledger', 'statement');
    const { leases } = await mine(home);
    expect(leases).toMatchObject([{ tokens: expect.any(Number), standing: { reason: 'run-is-over' } }]);
    expect(sumOf(lines.map(({ amountMicro }) => amountMicro))).toBe(leases[0]!.billedMicro);
    expect(leases[0]!.billedMicro).toBeGreaterThan(0);
    paid += leases[0]!.billedMicro;
  }
  expect(rented.billedMicro).toBe(paid);
  // The energy figures in the lease receipts match those of the run.
  const receipts = await Promise.all(homes.map(async (home) => (await mine(home)).leases[0]!));
  expect(sumOf(receipts.map(({ energy }) => energy!.gCO2e))).toBeCloseTo(
    sumOf(islandDetails.map(({ energy }) => energy!.attributionalG)),
    9,
  );
  expect((await ask<readonly object[]>(homes[0]!, 'ledger', 'receipts')).length).toBe(1);
  expect((await mine('tenant')).funds).toMatchObject({ availableMicro: 5e6 - paid, heldMicro: 0 });
  expect((await operate('ledger', 'verify', '--operator')).stdout).toContain('the balances sum to 0');

  for (const { child } of providers) child.kill('SIGINT');
  expect((await Promise.all(providers.map(({ done }) => done))).map(({ status }) => status)).toEqual([0, 0]);
  expect(await status()).toContain('It takes jobs while this command runs');
  // `status` and the provider's page show the same income.
  for (const [i, home] of homes.entries())
    expect(sumOf(Object.values(readEarnings(`${homeOf(home)}/site`)!))).toBe(receipts[i]!.billedMicro);
  market.child.kill('SIGINT');
  expect((await market.done).status).toBe(0);
});

it('says in `status` that the market is unreachable', async () => {
  const { folder, homeOf, market, provide } = await openedMarket();
  const provider = await provide('attic', '--name', 'attic', ...ALWAYS);
  const status = async () => (await runWarm(['status'], folder, { HELIOTROPE_HOME: homeOf('attic') })).stdout;
  await expect.poll(status, SLOWLY).toContain('attic: Waiting for a job');
  market.child.kill('SIGKILL');
  await expect.poll(status, SLOWLY).toMatch(/attic: Connecting to the market\n.*127\.0\.0\.1/);
  provider.child.kill('SIGINT');
  expect((await provider.done).stderr).toContain('no longer offered, because the process received SIGINT');
});

it('orders with the same requirements after a resume', async () => {
  const { folder, mine, fund, train } = await openedMarket();
  await fund('tenant', '5');
  const file = tinyRun(folder, 'clean', { islands: 1 });
  const openOrders = async () => (await mine('tenant')).orders.filter(({ standing }) => standing.state === 'open');
  for (const [source, ...options] of [[file, '--max-carbon', '50'], ['--resume=clean']]) {
    const tenant = train('tenant', source!, '--budget', '1', ...options);
    await expect.poll(openOrders, SLOWLY).toMatchObject([{ wants: { maxGPerKWh: 50 } }]);
    tenant.child.kill('SIGINT');
    await tenant.done;
    expect(await openOrders()).toEqual([]);
  }
});
