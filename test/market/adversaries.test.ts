import { describe, expect, it } from 'vitest';
import { escrowOf } from '../../src/market/core/ledger/accounts.ts';
import { availableMicro } from '../../src/market/core/ledger/ledger.ts';
import { reliabilityOf } from '../../src/market/core/matching/reputation.ts';
import { BEGIN_S, bidTerms, islandKey, keyOf, OFFER, receiptOf, World } from './world.ts';

/** Participants that send well-formed but dishonest commands, or hit unlucky timing. */

const begun = (more: Parameters<World['deploy']>[1] = {}, wants: Parameters<World['deploy']>[2] = {}) => {
  const world = new World();
  world.fund('T', 20);
  world.do('P', { kind: 'offer', offer: OFFER });
  return { world, ...world.deploy('T', more, wants) };
};
const endOf = (row: { readonly life: object } | undefined) => (row!.life as { end?: string }).end;
const READY = { price: { perMTokensMicro: 0, perHourMicro: 36_000 } };

describe('a provider', () => {
  it('is paid once when its island rejoins the run under another lease', () => {
    const { world, order } = begun({}, { islands: 2 });
    const first = world.lease('T', 'P', order);
    world.pass(1_000);
    world.do('T', { kind: 'close-lease', lease: first });
    const again = world.deploy('T');
    const bid = world.do('P', { kind: 'bid', bid: bidTerms(again.order) });
    world.do('T', { kind: 'accept', bid, islands: 1, invitation: 'x' });
    const key = islandKey('P', first);
    world.do('P', { kind: 'islands', lease: bid, islands: [{ key, signature: 's'.repeat(86) }] });
    world.pass(600);
    const receipts = [receiptOf('run-of-T', key, 7, 500_000, world.nowS)];
    for (const lease of [bid, first]) world.do('P', { kind: 'work', lease, receipts: [] }, receipts);
    expect([bid, first].map((id) => world.market.leases.get(id)!.tokens)).toEqual([500_000, 0]);
  });

  it.each([
    [0, 'worse'],
    [60, 'better'],
  ] as const)('that reclaims its machine %i s after giving notice is rated %s', (noticeS, thought) => {
    const { world, order } = begun();
    const lease = world.lease('T', 'P', order, { noticeS });
    world.pass(600);
    world.work('P', lease, 60_000);
    const before = reliabilityOf(world.market, keyOf('P'));
    world.do('P', { kind: 'reclaim', lease });
    world.pass(60);
    expect(endOf(world.market.leases.get(lease))).toBe('reclaimed');
    expect(Math.sign(reliabilityOf(world.market, keyOf('P')) - before)).toBe(thought === 'worse' ? -1 : 1);
  });

  it("cannot stall the market's clock with debts that overflow an account", () => {
    const { world, order } = begun({}, { flopPerToken: 1, islands: 2 });
    const absurd = { price: { perMTokensMicro: 1e12, perHourMicro: 0 }, tokensPerS: 1e12 };
    const leases = [1, 2].map(() => world.lease('T', 'P', order, absurd));
    for (const lease of leases) {
      world.work('P', lease, 8e9);
      world.pass(600);
    }
    expect(world.market.accounts.get(`debt:${keyOf('T')}`)!.balanceMicro).toBeGreaterThanOrEqual(
      -Number.MAX_SAFE_INTEGER,
    );
    expect(world.market.payments.of('pending')).toEqual([]);
  });

  it('repays its debts as a tenant from its earnings before a payout', () => {
    const { world, order } = begun();
    world.fund('P', 1);
    world.do('R', { kind: 'offer', offer: OFFER });
    const dear = { price: { perMTokensMicro: 2e6, perHourMicro: 0 } };
    const rented = world.lease('P', 'R', world.deploy('P').order, dear);
    const lease = world.lease('T', 'P', order, dear);
    world.pass(600);
    world.work('R', rented, 600_000);
    world.work('P', lease, 100_000);
    world.pass(600);
    expect([world.funds('P'), world.funds('R')]).toEqual([0, 1.2]);
    expect(() => world.do('P', { kind: 'payout', amountMicro: 1, to: 'bank' })).toThrow('have 0 available');
  });

  it('is not penalized while its tenant is overdrawn, and gets a new join timeout afterwards', () => {
    const { world, deployment, order } = begun({ depositMicro: 1_000 }, { islands: 2 });
    const late = world.do('P', { kind: 'bid', bid: bidTerms(order) });
    world.do('T', { kind: 'accept', bid: late, islands: 1, invitation: 'x' });
    const lease = world.lease('T', 'P', order);
    world.pass(600);
    world.work('P', lease, 600_000);
    world.pass(1_200);
    expect(world.market.leases.get(late)!.life.state).toBe('insufficient-funds');
    world.do('T', { kind: 'deposit', deployment, amountMicro: 10_000 });
    world.pass(899);
    expect(world.market.leases.get(late)!.life.state).toBe('active');
    world.work('P', lease, 600_000_000);
    world.do('P', { kind: 'close-lease', lease });
    expect(world.market.reputations.get(keyOf('P'))!.broken).toBe(0);
  });

  it('is credited with one fulfilled lease after winning five disputes on it', () => {
    const { world, order } = begun();
    const lease = world.lease('T', 'P', order);
    world.pass(600);
    for (let i = 0; i < 5; i++) world.work('P', lease, 100_000);
    const before = reliabilityOf(world.market, keyOf('P'));
    for (let time = 0; time < 2; time++) {
      world.do('T', { kind: 'reject', lease, check: 'replay', evidence: 'e' });
      expect(reliabilityOf(world.market, keyOf('P'))).toBeLessThan(before);
      for (const { id } of world.market.payments.of('objected'))
        world.do(null, { kind: 'decide', payment: id, paid: true });
      expect(world.market.reputations.get(keyOf('P'))).toMatchObject({ kept: 1, broken: 0 });
      world.work('P', lease, 10_000);
    }
    expect(world.market.reputations.get(keyOf('T'))!.wronged).toBe(2);
  });

  it('gets a payout once, even if the request is repeated after completion', () => {
    const world = new World();
    world.fund('P', 3);
    const payout = { kind: 'payout', amountMicro: 1e6, to: 'bank' } as const;
    world.do('P', payout, [], 'message');
    world.do(null, { kind: 'end-payout', payout: 'message', paid: true });
    world.do('P', payout, [], 'message');
    expect([world.market.payouts.size, world.funds('P')]).toEqual([0, 2]);
  });
});

it('a tenant that closes before the last receipts arrive still pays for them', () => {
  const { world, deployment, order } = begun();
  const lease = world.lease('T', 'P', order);
  world.pass(600);
  world.do('T', { kind: 'close-deployment', deployment, because: 'closed-by-tenant' });
  const payout = { kind: 'payout', amountMicro: 19e6, to: 'bank' } as const;
  expect(() => world.do('T', payout)).toThrow(`Your lease ${lease} ended`);
  world.work('P', lease, 600_000);
  world.pass(1_800);
  expect(world.funds('P')).toBe(0.006);
  world.do('T', payout);
});

it('receipts count the same in any order', () => {
  const { world, order } = begun();
  const lease = world.lease('T', 'P', order);
  world.pass(600);
  const receipts = [3, 1, 2].map((merged) => receiptOf('run-of-T', islandKey('P', lease), merged, 1_000, world.nowS));
  world.do('P', { kind: 'work', lease, receipts: [] }, receipts);
  expect(world.market.leases.get(lease)!.tokens).toBe(3_000);
});

it('a receipt that arrives after newer ones is paid, and only once', () => {
  const { world, order } = begun();
  const lease = world.lease('T', 'P', order);
  world.pass(600);
  const counts = [2, 6, 4, 4, 1, 6, 3, 5, 2, 3].map((merged) => {
    const receipt = receiptOf('run-of-T', islandKey('P', lease), merged, 1_000, world.nowS);
    world.do('T', { kind: 'work', lease, receipts: [] }, [receipt]);
    return world.market.leases.get(lease)!.tokens / 1_000;
  });
  expect(counts).toEqual([1, 2, 3, 3, 4, 4, 5, 6, 6, 6]);
});

it('an order does not replace islands that its tenant has resold', () => {
  const hours = { fromS: BEGIN_S, untilS: BEGIN_S + 7_200 };
  const { world, order } = begun({}, { islands: 2, hours });
  const lease = world.lease('T', 'P', order);
  const other = world.do('P', { kind: 'bid', bid: bidTerms(order) });
  world.do('T', { kind: 'resell', lease, premiumMicro: 0, fromS: BEGIN_S + 3_600 });
  world.fund('U', 5);
  const { group } = world.deploy('U', {}, { hours, regions: ['no'] });
  world.do('U', { kind: 'take-over', lease, group, invitation: 'y' });
  expect(world.market.orders.get(order)!.life.state).toBe('active');
  expect(world.market.bids.get(other)!.life.state).toBe('lost');
});

describe('a tenant without credits', () => {
  it('pays for the hours before the pause, and none during it', () => {
    const { world, deployment, order } = begun({ depositMicro: 1_000 });
    const lease = world.lease('T', 'P', order, READY);
    world.do('T', { kind: 'payout', amountMicro: 19_999_000, to: 'bank' });
    world.pass(600);
    expect(world.funds('P')).toBe(0.001);
    world.pass(1_800);
    world.fund('T', 1);
    // Ten minutes at 0.036 an hour.
    expect([world.funds('P'), world.funds('T')]).toEqual([0.006, 0.995]);
    world.do('T', { kind: 'deposit', deployment, amountMicro: 900_000 });
    world.pass(600);
    expect([world.funds('P'), world.market.leases.get(lease)!.life.state]).toEqual([0.012, 'active']);
  });

  it('cannot double its islands by resuming an overdrawn group', () => {
    const { world, group, order } = begun({ depositMicro: 1_000 });
    const lease = world.lease('T', 'P', order);
    world.pass(600);
    world.work('P', lease, 600_000);
    expect(() => world.do('T', { kind: 'resume-group', group })).toThrow('is paused because it has no credits');
  });

  it('has its group closed when the requested hours end during the pause', () => {
    const hours = { fromS: BEGIN_S, untilS: BEGIN_S + 1_200 };
    const { world, deployment, order } = begun({ depositMicro: 1_000 }, { hours });
    const lease = world.lease('T', 'P', order);
    world.pass(600);
    world.work('P', lease, 600_000);
    world.pass(600);
    expect(endOf(world.market.deployments.get(deployment))).toBe('all-groups-closed');
  });

  it('resumes when a voided payment returns credits to escrow', () => {
    const { world, deployment, order } = begun({ depositMicro: 5_000 }, { islands: 2 });
    const [liar, honest] = [world.lease('T', 'P', order), world.lease('T', 'P', order)];
    world.pass(600);
    world.work('P', liar, 600_000);
    expect(world.market.leases.get(honest)!.life.state).toBe('insufficient-funds');
    world.do('T', { kind: 'reject', lease: liar, check: 'replay', evidence: 'e' });
    world.pass(86_400 / 48);
    world.do(null, { kind: 'decide', payment: `${liar}.1`, paid: false });
    expect(availableMicro(world.market, escrowOf(deployment))).toBe(5_000);
    expect(world.market.leases.get(honest)!.life.state).toBe('active');
  });
});

describe('a lease is not taken over', () => {
  const forSale = (premiumMicro: number) => {
    const hours = { fromS: BEGIN_S, untilS: BEGIN_S + 7_200 };
    const { world, order } = begun({}, { hours });
    const lease = world.lease('T', 'P', order);
    world.do('T', { kind: 'resell', lease, premiumMicro });
    world.fund('U', 5);
    const { group } = world.deploy('U', {}, { regions: ['no'], flopPerToken: 1e8 }, true);
    return { world, lease, takeOver: { kind: 'take-over', lease, group, invitation: 'y' } as const };
  };

  it('after its provider has given notice', () => {
    const { world, lease, takeOver } = forSale(1_000);
    world.do('P', { kind: 'reclaim', lease });
    expect(() => world.do('U', takeOver)).toThrow('not for sale');
    expect(() => world.do('T', { kind: 'resell', lease, premiumMicro: 1 })).toThrow('has given notice');
  });

  it('for hours that the buyer did not order', () => {
    const { world, takeOver } = forSale(1_000);
    const hours = { fromS: BEGIN_S + 7_200, untilS: BEGIN_S + 9_000 };
    const { group } = world.deploy('U', {}, { hours });
    expect(() => world.do('U', { ...takeOver, group })).toThrow('no room');
  });

  it('with a negative premium that the seller cannot cover, and the error hides the balance', () => {
    const { world, takeOver } = forSale(-1e9);
    expect(() => world.do('U', takeOver)).toThrow(
      /^The seller of the lease \w+ lacks the credits to pay the negative premium/,
    );
  });

  it('by a larger model at the price of a small one', () => {
    const { world, takeOver } = forSale(0);
    // A hundred times the work for each token.
    expect(world.market.leases.get(world.do('U', takeOver))).toMatchObject({
      price: { perMTokensMicro: 1_000_000 },
      tokensPerS: 10,
    });
  });
});

it.each([
  ['at most its deposit if it is capped', true, 19.999],
  ['the shortfall from its other funds otherwise', false, 18.8],
])('a tenant whose deployment is overdrawn pays %s', (_, isCapped, fundsLeft) => {
  // 600,000 tokens cost 1.2 credits, and the deposit is 0.001 of the tenant's 20.
  const { world, order } = begun({ depositMicro: 1_000, isCapped });
  const lease = world.lease('T', 'P', order, { price: { perMTokensMicro: 2e6, perHourMicro: 0 } });
  world.pass(600);
  world.work('P', lease, 600_000);
  world.pass(600);
  expect(world.funds('T')).toBe(fundsLeft);
});
