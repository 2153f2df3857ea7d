import { expect, it } from 'vitest';
import { Budgets } from '../../../src/host/community/budgets.ts';
import type { JobRecord } from '../../../src/host/community/job-record.ts';
import type { JobStore } from '../../../src/host/community/job-store.ts';
import type { MarketHost } from '../../../src/market/server/market-host.ts';
import { keyOf, World } from '../../market/world.ts';

it.each([
  ['wins', true],
  ['loses', false],
])('reserves withheld pay that was billed after the escrow had closed, until its provider %s', async (_, paid) => {
  const world = new World();
  const market = {
    look: async (at) => at(world.market, world.nowS),
    operate: async (command) => world.do(null, command),
  } as MarketHost;
  let job = {
    ...{ id: 'job', stage: 'ending', account: keyOf('J'), payer: keyOf('T') },
    ...{ budgetMicro: 1e6, fundedMicro: 1e6, pendingTransfer: null },
  } as JobRecord;
  const store = {
    inStages: async () => [job],
    async update(_: string, change: (now: JobRecord) => Partial<JobRecord>) {
      job = { ...job, ...change(job) };
      return job;
    },
  } as unknown as JobStore;
  const budgets = new Budgets(market, store);
  world.fund('J', 1);
  const { deployment, order } = world.deploy('J');
  const lease = world.lease('J', 'P', order);
  world.pass(60);
  world.do('J', { kind: 'close-deployment', deployment, because: 'run-is-over' });
  world.work('P', lease, 10_000);
  world.do('J', { kind: 'reject', lease, check: 'computed-again', evidence: 'The gradient differs.' });
  const withheldMicro = world.market.leases.get(lease)!.withheldMicro!;
  expect(withheldMicro).toBeGreaterThan(0);

  expect((await budgets.settle(job)).spentMicro).toBe(0);
  expect([await budgets.reserved('T'), await budgets.available(job.payer)]).toEqual([
    withheldMicro,
    1e6 - withheldMicro,
  ]);

  world.do(null, { kind: 'decide', payment: world.market.payments.of(lease)[0]!.id, paid });
  const spentMicro = paid ? withheldMicro : 0;
  expect((await budgets.settle(job)).spentMicro).toBe(spentMicro);
  expect([await budgets.reserved('T'), await budgets.available(job.payer)]).toEqual([0, 1e6 - spentMicro]);
  expect(await budgets.available(keyOf('P'))).toBe(spentMicro);
});
