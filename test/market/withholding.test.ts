import { describe, expect, it } from 'vitest';
import { Budgets } from '../../src/host/community/budgets.ts';
import type { JobRecord } from '../../src/host/community/job-record.ts';
import type { JobStore } from '../../src/host/community/job-store.ts';
import { describeLeaseChecks } from '../../src/market/agents/lease-text.ts';
import { reliabilityOf, trustIn } from '../../src/market/core/matching/reputation.ts';
import type { Market } from '../../src/market/core/model/state.ts';
import type { MarketHost } from '../../src/market/server/market-host.ts';
import { participantViewOf } from '../../src/market/server/views.ts';
import { checkMarket } from './histories.ts';
import { keyOf, World } from './world.ts';

/** 100,000 tokens cost 1,000 micro-credits. */
const DAY_S = 86_400;
const REJECT = { kind: 'reject', check: 'computed-again', evidence: 'its gradient differs' } as const;

function working(depositMicro = 1e6) {
  const world = new World({ objectionS: DAY_S });
  world.onDone = () => checkMarket(world);
  world.fund('T', depositMicro / 1e6);
  const { deployment, order } = world.deploy('T', { depositMicro }, {}, true);
  const leaseWithWork = (provider: string, merges: number): string => {
    const id = world.lease('T', provider, order);
    world.pass(600);
    for (let i = 0; i < merges; i++) world.work(provider, id, 100_000);
    return id;
  };
  const lease = leaseWithWork('P', 3);
  const mine = (name: string) => participantViewOf(world.market, keyOf(name), world.nowS);
  return {
    world,
    lease,
    leaseWithWork,
    mine,
    micro: (name: string) => mine(name).funds.availableMicro,
    escrowMicro: () => mine('T').deployments[0]!.availableMicro,
    close: () => world.do('T', { kind: 'close-deployment', deployment, because: 'run-is-over' }),
    report: (forfeitedTokens = 0, by = 'T') =>
      world.do(by, {
        kind: 'report-verification',
        lease,
        verification: { method: 'steps', passed: 12, pending: 3, forfeitedTokens },
      }),
    overrule(provider: string): void {
      for (const { id, standing } of mine(provider).payments) {
        if (standing.state !== 'objected') continue;
        world.do(provider, { kind: 'dispute', payment: id, answer: 'the host never asked' });
        world.do(null, { kind: 'decide', payment: id, paid: true });
      }
    },
  };
}

describe('a payment that awaits step checks', () => {
  it('is held for a week and no longer, also after its lease has closed', () => {
    const { world, lease, mine, micro, close, report } = working();
    close();
    report();
    world.work('P', lease, 100_000);
    for (let day = 1; day < 7; day++) {
      world.pass(DAY_S, true);
      report();
    }
    expect(micro('P')).toBe(0);
    expect(mine('P').payments.map(({ standing }) => standing.reason)).toEqual(Array(4).fill('awaits-verification'));
    expect(describeLeaseChecks(mine('P').leases[0]!)).toBe(
      'verified by steps: 12 checks passed, 3 pending; 0.004 credits wait for verification',
    );
    world.pass(DAY_S);
    expect(micro('P')).toBe(4_000);
  });

  it('is held only on the word of its tenant', () => {
    const { world, micro, report } = working();
    expect(() => report(0, 'P')).toThrowError(expect.objectContaining({ code: 'HELIO-7005' }));
    world.pass(DAY_S);
    expect(micro('P')).toBe(3_000);
  });
});

describe('forfeited tokens', () => {
  it('return to the tenant once, and cost the provider neither its lease nor its reputation', () => {
    const { world, lease, mine, micro, escrowMicro, close, report } = working();
    report(150_000);
    report(150_000);
    expect(escrowMicro()).toBe(1e6 - 1_500);
    expect(mine('P').leases[0]).toMatchObject({ billedMicro: 1_500, standing: { state: 'active' } });
    expect(mine('P').payments.find(({ standing }) => standing.reason === 'forfeited')).toMatchObject({
      objection: { evidence: expect.stringContaining('150,000 tokens') },
      standing: { fix: expect.stringContaining('market dispute') },
    });
    world.do('T', { kind: 'confirm', lease, tokens: 300_000 });
    close();
    world.pass(8 * DAY_S);
    expect([micro('P'), micro('T')]).toEqual([1_500, 1e6 - 1_500]);
    expect(world.market.reputations.get(keyOf('P'))).toMatchObject({ kept: 1, broken: 0 });
  });

  it('are taken from later work if too little is held', () => {
    const { world, lease, micro, report } = working();
    world.do('T', { kind: 'confirm', lease, tokens: 200_000 });
    report(150_000);
    world.work('P', lease, 100_000);
    world.do('T', { kind: 'confirm', lease, tokens: 400_000 });
    expect(micro('P')).toBe(2_500);
  });

  it('are paid if the provider wins its dispute, which counts against the tenant once', () => {
    const { world, lease, mine, micro, close, report, overrule } = working();
    report(150_000);
    overrule('P');
    world.work('P', lease, 100_000);
    world.do('T', { kind: 'confirm', lease, tokens: 400_000 });
    close();
    expect([micro('P'), micro('T'), mine('P').leases[0]!.billedMicro]).toEqual([4_000, 1e6 - 4_000, 4_000]);
    expect(trustIn(world.market, keyOf('T'))).toBe(0.5);
  });
});

describe('the credits of rejected work', () => {
  it('buy the work again at once, although the budget was used up', () => {
    const { world, lease, leaseWithWork, mine, micro, escrowMicro, close } = working(3_000);
    expect(escrowMicro()).toBe(0);
    world.do('T', { ...REJECT, lease });
    expect(mine('T').leases[0]).toMatchObject({ billedMicro: 0, withheldMicro: 3_000, isRejected: true });
    world.do('T', { kind: 'confirm', lease: leaseWithWork('Q', 3), tokens: 300_000 });
    close();
    world.pass(DAY_S);
    expect([micro('P'), micro('Q'), micro('T'), mine('T').funds.owedMicro]).toEqual([0, 3_000, 0, -0]);
    expect(reliabilityOf(world.market, keyOf('P'))).toBeLessThan(reliabilityOf(world.market, keyOf('Q')));
  });

  it('are spent again only once, and are owed to a provider that wins its dispute', () => {
    const { world, lease, leaseWithWork, mine, micro, escrowMicro, overrule } = working(3_000);
    world.do('T', { ...REJECT, lease });
    world.do('T', { ...REJECT, lease: leaseWithWork('Q', 3) });
    expect(escrowMicro()).toBe(0);
    overrule('P');
    overrule('Q');
    expect([mine('P').funds.claimedMicro, micro('Q')]).toEqual([3_000, 3_000]);
  });

  it('are not refunded while the provider may dispute', () => {
    const { world, lease, micro, close, overrule } = working();
    world.do('T', { ...REJECT, lease });
    close();
    expect(micro('T')).toBe(1e6 - 3_000);
    overrule('P');
    expect(micro('P')).toBe(3_000);
  });

  it("are not part of a job's cost on a community server, before or after its end", async () => {
    const { world, lease, leaseWithWork, close } = working();
    const host = { look: async <T>(at: (market: Market) => T) => at(world.market) } as MarketHost;
    const budgets = new Budgets(host, {} as JobStore);
    const job = { account: keyOf('T'), fundedMicro: 1e6, pendingTransfer: null } as JobRecord;
    const costs: unknown[] = [];
    for (const change of [
      () => world.do('T', { ...REJECT, lease }),
      () => leaseWithWork('Q', 1),
      close,
      () => world.pass(DAY_S),
    ]) {
      change();
      costs.push([(await budgets.withSpending(job)).spentMicro, await budgets.hasOpenPayments(job)]);
    }
    expect(costs).toEqual([
      [0, true],
      [1_000, true],
      [1_000, true],
      [1_000, false],
    ]);
  });
});
