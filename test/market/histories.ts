import * as fc from 'fast-check';
import { expect } from 'vitest';
import { explainedStatusSchema } from '../../src/exchange/protocol/status.ts';
import { escrowOf, fundsOf } from '../../src/market/core/ledger/accounts.ts';
import { availableMicro, imbalanceOf } from '../../src/market/core/ledger/ledger.ts';
import type { Table } from '../../src/market/core/ledger/table.ts';
import { coverage } from '../../src/market/core/matching/capacity.ts';
import type { Command } from '../../src/market/core/model/commands.ts';
import { HEALTH_STATES } from '../../src/market/core/model/health.ts';
import { amountOf, isContested, owedBy } from '../../src/market/core/model/state.ts';
import {
  bidStatus,
  deploymentStatus,
  groupStatus,
  leaseStatus,
  orderStatus,
  paymentStatus,
} from '../../src/market/core/status.ts';
import { HelioError } from '../../src/util/errors.ts';
import { bidTerms, HOST, islandKey, keyOf, OFFER, receiptOf, WANTS, type World } from './world.ts';

/** One random action of a participant or the clock. The numbers select among existing objects. */
export interface Move {
  readonly what: Command['kind'] | 'pass' | 'silent';
  readonly by: number;
  readonly at: number;
  readonly size: number;
}
const PEOPLE = ['A', 'B', 'C', 'D'];

/** Actions that make progress get a higher weight. */
const OFTEN = ['bid', 'accept', 'islands', 'work', 'pass'] as const;
export const WHAT: readonly Move['what'][] = [
  ...OFTEN,
  ...OFTEN,
  ...OFTEN,
  ...([
    'deploy',
    'deploy',
    'deploy',
    'deploy',
    'offer',
    'offer',
    'top-up',
    'deposit',
    'confirm',
    'object',
    'object',
    'reject',
    'report-verification',
    'report-verification',
    'dispute',
  ] as const),
  ...(['dispute', 'decide', 'close-lease', 'reclaim', 'pause-group', 'resume-group', 'close-group'] as const),
  ...([
    'close-deployment',
    'withdraw',
    'resell',
    'resell',
    'resell',
    'take-over',
    'take-over',
    'take-over',
    'payout',
    'audit',
    'report-health',
    'report-health',
    'report-health',
    'end-payout',
    'silent',
  ] as const),
];

export const moves = (most: number): fc.Arbitrary<readonly Move[]> =>
  fc.array(
    fc.record({
      what: fc.constantFrom(...WHAT),
      by: fc.nat(PEOPLE.length - 1),
      at: fc.nat(30),
      size: fc.nat(12),
    }),
    { maxLength: most, size: 'max' },
  );

/** Attempts a move. Returns whether the market rejected it. */
export function play(world: World, { what, by, at, size }: Move): boolean {
  const { market } = world;
  const person = PEOPLE[by]!;
  const pick = <Row extends object>(table: Table<Row>): string => {
    const ids = [...table.entries()].map(([id]) => id);
    return ids[at % Math.max(1, ids.length)] ?? 'none';
  };
  // Usually act as the owner, so that histories make progress.
  const owner = (key: string | undefined): string =>
    size === 0 ? person : (PEOPLE.find((each) => keyOf(each) === key) ?? person);
  const among = <Row>(rows: readonly Row[]): Row | undefined => rows[at % Math.max(1, rows.length)];
  const forSale = [...market.leases.entries()].flatMap(([, each]) => (each.premiumMicro === null ? [] : [each]));
  const lease =
    what === 'take-over'
      ? among(forSale)
      : what === 'resell'
        ? among(market.leases.of('active'))
        : what === 'audit'
          ? among([...market.leases.entries()].flatMap(([, each]) => (each.tokens > 0 ? [each] : [])))
          : market.leases.get(pick(market.leases));
  const contested = [...market.payments.of('objected'), ...market.payments.of('disputed')];
  const isContest = (what === 'dispute' || what === 'decide') && size > 0;
  const payment = isContest
    ? among(contested)
    : what === 'object' && size > 0
      ? among(market.payments.of('pending'))
      : market.payments.get(pick(market.payments));
  const wanting = market.orders
    .of('open')
    .filter(({ tenant }) => tenant !== lease?.tenant)
    .map((order) => market.groups.get(order.group)!);
  const group = what === 'take-over' ? among(wanting) : market.groups.get(pick(market.groups));
  const asked = (): [string | null, Command] => {
    switch (what) {
      case 'top-up':
        return [null, { kind: 'top-up', account: keyOf(person), amountMicro: 1 + size * 3_000, reference: `r${at}` }];
      case 'deploy': {
        const hours = size % 3 === 0 ? { hours: { fromS: world.nowS + 600, untilS: world.nowS + 6_000 } } : {};
        const wants = { ...WANTS, islands: 1 + (size % 4), ...hours };
        const groups = [{ wants, biddingS: 60 * (1 + at), stands: at % 2 === 0 }];
        const run = { id: `run-${person}`, host: HOST };
        return [
          person,
          {
            kind: 'deploy',
            run,
            depositMicro: 1 + size * 500,
            whenOverdrawn: at % 2 === 0 ? 'pause' : 'close',
            groups,
          },
        ];
      }
      case 'deposit':
        return [
          owner(group?.tenant),
          { kind: 'deposit', deployment: pick(market.deployments), amountMicro: 1 + size * 500 },
        ];
      case 'offer':
        return [person, { kind: 'offer', offer: at === 0 ? null : { ...OFFER, islands: 1 + size } }];
      case 'bid': {
        const price = { perMTokensMicro: 100 * size, perHourMicro: at % 4 === 0 ? 1_000 : 0 };
        const order = among(market.orders.of('open'));
        return [
          person,
          { kind: 'bid', bid: bidTerms(order?.id ?? 'none', { islands: 1 + (size % 3), price, validS: 600 }) },
        ];
      }
      case 'accept': {
        const bid = among(market.bids.of('open'));
        const tenant = bid && market.orders.get(bid.terms.order)?.tenant;
        return [owner(tenant), { kind: 'accept', bid: bid?.id ?? 'none', islands: 1 + (size % 2), invitation: 'x' }];
      }
      case 'islands': {
        const island = { key: islandKey('P', lease?.id ?? 'none'), signature: 's'.repeat(86) };
        return [owner(lease?.provider), { kind: 'islands', lease: lease?.id ?? 'none', islands: [island] }];
      }
      case 'work':
        return [owner(lease?.provider), { kind: 'work', lease: lease?.id ?? 'none', receipts: [] }];
      case 'confirm':
        return [owner(lease?.tenant), { kind: 'confirm', lease: lease?.id ?? 'none', tokens: size * 100_000 }];
      case 'close-lease':
        return [
          owner(at % 2 === 0 ? lease?.tenant : lease?.provider),
          { kind: 'close-lease', lease: lease?.id ?? 'none' },
        ];
      case 'report-health':
        return [
          owner(lease?.tenant),
          { kind: 'report-health', lease: lease?.id ?? 'none', state: HEALTH_STATES[size % HEALTH_STATES.length]! },
        ];
      case 'report-verification': {
        const verification = { method: 'steps', passed: at, pending: 0, forfeitedTokens: size * 7_001 } as const;
        return [owner(lease?.tenant), { kind: what, lease: lease?.id ?? 'none', verification }];
      }
      case 'reclaim':
        return [owner(lease?.provider), { kind: 'reclaim', lease: lease?.id ?? 'none' }];
      case 'resell':
        return [
          owner(lease?.tenant),
          {
            kind: 'resell',
            lease: lease?.id ?? 'none',
            premiumMicro: (size - 6) * 100,
            ...(at % 2 === 0 && lease?.hours !== undefined ? { fromS: lease.hours.fromS + size * 300 } : {}),
          },
        ];
      case 'take-over':
        return [
          owner(group?.tenant),
          { kind: 'take-over', lease: lease?.id ?? 'none', group: group?.id ?? 'none', invitation: 'y' },
        ];
      case 'object':
        return [
          owner(payment?.tenant),
          { kind: 'object', payment: payment?.id ?? 'none', check: 'replay', evidence: 'e' },
        ];
      case 'reject':
        return [owner(lease?.tenant), { kind: 'reject', lease: lease?.id ?? 'none', check: 'replay', evidence: 'e' }];
      case 'dispute':
        return [owner(payment?.provider), { kind: 'dispute', payment: payment?.id ?? 'none', answer: 'no' }];
      case 'decide':
        return [null, { kind: 'decide', payment: payment?.id ?? 'none', paid: size % 2 === 0 }];
      case 'pause-group':
      case 'resume-group':
      case 'close-group':
        return [owner(group?.tenant), { kind: what, group: group?.id ?? 'none' }];
      case 'close-deployment':
        return [owner(group?.tenant), { kind: what, deployment: group?.deployment ?? 'none', because: 'run-is-over' }];
      case 'withdraw':
        return [owner(market.bids.get(pick(market.bids))?.provider), { kind: 'withdraw', bid: pick(market.bids) }];
      case 'payout':
        return [person, { kind: 'payout', amountMicro: 1 + size * 100, to: 'bank' }];
      case 'audit':
        return [owner(lease?.tenant), { kind: 'audit', lease: lease?.id ?? 'none' }];
      case 'end-payout':
        return [null, { kind: 'end-payout', payout: pick(market.payouts), paid: at % 2 === 0 }];
      case 'pass':
      case 'silent':
        throw new Error(`${what} is nobody's command`);
    }
  };
  if (what === 'pass') {
    world.pass(size * size * 60, at % 5 === 0);
    return false;
  }
  if (what === 'silent') {
    if (!world.silent.delete(keyOf(person))) world.silent.add(keyOf(person));
    return false;
  }
  const receipts =
    what === 'work' && lease !== undefined
      ? [receiptOf(lease.run.id, islandKey('P', lease.id), 1 + at, 1 + size * 20_000, world.nowS, size % 2)]
      : [];
  const [who, command] = asked();
  try {
    world.do(who, command, receipts);
    return false;
  } catch (error) {
    // Any other error is a bug.
    if (error instanceof HelioError && error.code.startsWith('HELIO-7')) return true;
    throw error;
  }
}

/** Asserts the market's invariants. */
export function checkMarket({ market, nowS }: World): void {
  expect(imbalanceOf(market)).toBeUndefined();
  for (const [, deployment] of market.deployments.entries()) {
    explainedStatusSchema.parse(deploymentStatus(market, deployment, nowS));
    const { escrow, life, id } = deployment;
    expect(escrow.state === 'closed').toBe(life.state === 'closed');
    // Closed and overdrawn escrow accounts have no available credits.
    if (escrow.state !== 'open') expect(availableMicro(market, escrowOf(id))).toBe(0);
  }
  for (const [, group] of market.groups.entries()) {
    explainedStatusSchema.parse(groupStatus(group));
    const live = market.orders.of(group.id).filter(({ life }) => life.state !== 'closed').length;
    expect([group.life.state, live]).toEqual([
      group.life.state,
      group.life.state === 'open' || group.life.state === 'insufficient-funds' ? 1 : 0,
    ]);
    if (market.deployments.get(group.deployment)!.life.state === 'closed') expect(group.life.state).toBe('closed');
  }
  for (const [id, order] of market.orders.entries()) {
    explainedStatusSchema.parse(orderStatus(market, order, nowS));
    const leases = market.leases.of(id).filter(({ life }) => life.state !== 'closed');
    expect(coverage(leases, order.wants.hours).most).toBeLessThanOrEqual(order.wants.islands);
    if (order.life.state !== 'closed')
      expect(['open', 'insufficient-funds']).toContain(market.groups.get(order.group)!.life.state);
  }
  for (const [, bid] of market.bids.entries()) explainedStatusSchema.parse(bidStatus(bid));
  for (const [id, lease] of market.leases.entries()) {
    explainedStatusSchema.parse(leaseStatus(lease, nowS));
    if (lease.life.state !== 'closed') expect(market.orders.get(lease.order)!.life.state).not.toBe('closed');
    // The billed amount equals the proven tokens at the agreed price.
    expect(lease.billedMicro).toBe(Math.floor((lease.tokens * lease.price.perMTokensMicro) / 1e6));
    const payments = market.payments.of(id);
    const contestedMicro = payments.filter(isContested).reduce((sum, each) => sum + amountOf(each), 0);
    expect(lease.withheldMicro ?? 0).toBeGreaterThanOrEqual(contestedMicro);
    expect(lease.withheldMicro ?? 0).toBeLessThanOrEqual(lease.billedMicro);
    if (payments.length === lease.payments)
      expect(payments.reduce((sum, each) => sum + each.coveredMicro, 0)).toBeLessThanOrEqual(lease.billedMicro);
  }
  for (const [, payment] of market.payments.entries()) explainedStatusSchema.parse(paymentStatus(payment));
  for (const key of PEOPLE.map(keyOf)) {
    // A participant with debts has no available funds.
    if (market.payments.of(owedBy(key)).length > 0) expect(availableMicro(market, fundsOf(key))).toBe(0);
    const { kept = 0, broken = 0 } = market.reputations.get(key) ?? {};
    expect(Math.min(kept, broken)).toBeGreaterThanOrEqual(0);
  }
}
