import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, it, vi } from 'vitest';
import type { SignedReceipt } from '../../../src/coordinator/store/receipts.ts';
import type { TenantOptions } from '../../../src/market/agents/tenant/options.ts';
import { Settlement } from '../../../src/market/agents/tenant/settlement.ts';
import { HelioError } from '../../../src/util/errors.ts';
import { islandKey, receiptOf } from '../world.ts';
import { VirtualMarket } from './virtual-market.ts';

/** A run that has ended, and whose provider has submitted `billed` of its merges. Each costs one micro-credit. */
function endedRun(merges: number, billed: number, more: Partial<TenantOptions> = {}) {
  const market = new VirtualMarket();
  const { world } = market;
  const lease = world.lease('T', 'P', world.deploy('T').order);
  const { run } = world.market.leases.get(lease)!;
  world.pass(600);
  const all = Array.from({ length: merges }, (_, i) => ({
    ...receiptOf(run.id, islandKey('P', lease), i + 1, 100, world.nowS),
    island: `attic-${lease.slice(0, 6)}-1`,
  }));
  world.do('P', { kind: 'work', lease, receipts: [] }, all.slice(0, billed));
  const stored: SignedReceipt[] = all.map((receipt) => ({ receipt, signature: '' })).reverse();
  return {
    market,
    lease,
    run,
    stored,
    paidMicro: (): number => market.mine('P').funds.availableMicro,
    /** Each call is a new process. @returns its error */
    async settle(waivesChecks = false): Promise<unknown> {
      const receipts = async (skip = 0) => stored.slice(skip, skip + 10_000);
      const settlement = new Settlement(market.tenantOptions({}, { run, receipts, ...more }));
      const ended = settlement.settle(waivesChecks).catch((error: unknown) => error);
      await market.pass(10);
      return ended;
    },
  };
}

const checked = (payableTokens: number, forfeitedTokens: number): Partial<TenantOptions> => ({
  verification: () => () => ({ method: 'steps', passed: 1, pending: 0, payableTokens, forfeitedTokens }),
});

it('pays for more receipts than the host lists at once', async () => {
  const { settle, paidMicro } = endedRun(12_000, 11_995);
  expect([await settle(), paidMicro()]).toEqual([undefined, 12_000]);
});

it('reads each numbered receipt once, and starts again in a store that was renumbered', async () => {
  const { market, run, stored, lease } = endedRun(12_000, 1);
  let numbered = stored.toReversed().map((each, i) => ({ ...each, number: 3 * i + 7 }));
  let [visible, read] = [11_000, 0];
  const receipts = async (_?: number, from = 0) => {
    const page = numbered.filter(({ number }, i) => number >= from && i < visible).slice(0, 10_000);
    read += page.length;
    return page;
  };
  const settlement = new Settlement(market.tenantOptions({}, { run, receipts }));
  const view = (await settlement.leases()).find(({ id }) => id === lease)!;
  const count = async (): Promise<readonly number[]> => {
    read = 0;
    await settlement.countReceipts();
    return [read, (view.tokens + settlement.unbilledTokens(view)) / 100];
  };
  // Each further page repeats the receipt at the cursor.
  expect(await count()).toEqual([11_001, 11_000]);
  expect(await count()).toEqual([1, 11_000]);
  visible += 5;
  expect(await count()).toEqual([6, 11_005]);
  [numbered, visible] = [numbered.map((each, i) => ({ ...each, number: i + 1 })), 12_000];
  expect(await count()).toEqual([12_001, 12_000]);
});

it.each(['close-deployment', 'work', 'report-verification', 'confirm'])(
  'completes after an outage at the command %s, and then sends nothing',
  async (failing) => {
    const { market, settle, paidMicro } = endedRun(10, 6, checked(700, 300));
    market.refuse = ({ kind }) => {
      if (kind === failing) throw new HelioError('HELIO-4002', 'No market answers.', '');
    };
    expect(await settle()).toMatchObject({ code: 'HELIO-4002' });
    market.refuse = () => {};
    expect([await settle(), paidMicro()]).toEqual([undefined, 7]);
    market.refuse = ({ kind }) => expect.unreachable(kind);
    expect(await settle()).toBeUndefined();
    market.world.pass(8 * 86_400);
    expect([paidMicro(), market.mine('T').funds.availableMicro]).toEqual([7, 100e6 - 7]);
  },
);

it.each([
  ['HELIO-3001', 1],
  ['HELIO-4002', 0],
] as const)('reports the error %s, which keeps stopping the payments of a live run, %d times', async (code, times) => {
  const { market, run } = endedRun(1, 1);
  const onStuck = vi.fn();
  void market.rent({}, { run, onStuck, banned: () => Promise.reject(new HelioError(code, 'It is unreadable.', '')) });
  await market.pass(30);
  expect(onStuck).not.toHaveBeenCalled();
  await market.pass(120);
  expect(onStuck).toHaveBeenCalledTimes(times);
});

it('lets the host answer requests between two pages of receipts', async () => {
  const { market, run, stored } = endedRun(10_001, 1);
  const events: string[] = [];
  const receipts = async (skip = 0) => {
    events.push('page');
    void nextTurn().then(() => events.push('request'));
    return stored.slice(skip, skip + 10_000);
  };
  await new Settlement(market.tenantOptions({}, { run, receipts })).countReceipts();
  expect(events).toEqual(['page', 'request', 'page']);
});

it('fails if the receipts cannot be read, instead of counting none', async () => {
  const receipts = () => Promise.reject(new HelioError('HELIO-3006', 'The database is down.', ''));
  expect(await endedRun(10, 6, { receipts }).settle()).toMatchObject({ code: 'HELIO-3006' });
});

it('an order waits for a host that locks its store while it saves the model, and then pays', async () => {
  const { market, run, stored, paidMicro } = endedRun(10, 6);
  let isLocked = true;
  const receipts = async () => (isLocked ? Promise.reject(new HelioError('HELIO-3005', 'It is held.', '')) : stored);
  const rented = market.rent({}, { run, receipts, signal: AbortSignal.abort() }).catch((error: unknown) => error);
  await market.pass(45 * 60);
  expect(market.said.filter((each) => each.includes('last payments wait'))).toHaveLength(1);
  isLocked = false;
  await market.pass(30);
  expect([await rented, paidMicro()]).toMatchObject([{ tokens: 1_000 }, 10]);
});

it('pays an island whose home lost power before it was registered', async () => {
  const { market, lease, settle, paidMicro } = endedRun(1, 0);
  market.world.market.islands.delete(`${lease}/${islandKey('P', lease)}`);
  expect([await settle(), await settle(), paidMicro()]).toEqual([undefined, undefined, 1]);
});

it('pays unchecked work only if its checks are waived, and forfeited work never', async () => {
  const { settle, paidMicro } = endedRun(10, 10, checked(0, 300));
  expect([await settle(), paidMicro(), await settle(true), paidMicro()]).toEqual([undefined, 0, undefined, 7]);
});
