import { describe, expect, it } from 'vitest';
import type { MarketContext } from '../../src/market/core/handlers/context.ts';
import {
  addGroup,
  decideMachine,
  inviteMachines,
  type MachineDecision,
  openRegistry,
  removeGroup,
  setProviderMode,
} from '../../src/market/core/handlers/enrollment.ts';
import { administer } from '../../src/market/core/market.ts';
import { machineNameOf } from '../../src/market/core/matching/trust.ts';
import { machineIdOf, type ProviderMode } from '../../src/market/core/model/machines.ts';
import { participantViewOf } from '../../src/market/server/views.ts';
import { bidTerms, keyOf, OFFER, World } from './world.ts';

const DAY_S = 86_400;

/** A market with a registry, the group `lab`, and the tenant T. */
class School extends World {
  constructor(mode?: ProviderMode) {
    super();
    this.fund('T', 100);
    if (mode !== undefined) this.open(mode);
  }

  operate(apply: (context: MarketContext) => void): void {
    administer(this.market, this, apply);
  }

  open(mode: ProviderMode): void {
    this.operate((context) => {
      openRegistry(context);
      addGroup(context, 'lab');
      setProviderMode(context, mode);
    });
  }

  decide(machine: string, decision: MachineDecision): void {
    this.operate((context) => decideMachine(context, keyOf(machine), decision));
  }

  invite(code: string, uses: number): void {
    const terms = { id: code, name: 'Library', groups: ['lab'], uses, expiresAtS: this.nowS + DAY_S };
    this.operate((context) => inviteMachines(context, code, terms));
  }

  viewOf(name: string): ReturnType<typeof participantViewOf> {
    return participantViewOf(this.market, keyOf(name), this.nowS);
  }
}

it.each([
  ['open', undefined, 'WAL'],
  ['open', 'approved', 'AL'],
  ['open', 'lab', 'L'],
  ['approved', undefined, 'AL'],
  ['approved', 'lab', 'L'],
] as const)('with %s providers and the restriction %s, shows an order only to %s', (mode, restrictTo, expected) => {
  const school = new School(mode);
  school.decide('W', { groups: ['lab'] });
  school.decide('A', { state: 'approved' });
  school.decide('L', { state: 'approved', groups: ['lab'] });
  school.decide('S', { state: 'suspended', groups: ['lab'] });
  school.decide('R', { state: 'removed' });
  const early = school.deploy('T', {}, { restrictTo }).order;
  for (const name of 'WALSR') school.do(name, { kind: 'offer', offer: OFFER });
  school.deploy('T', {}, { restrictTo });
  for (const name of 'WALSR') {
    const bid = (): string => school.do(name, { kind: 'bid', bid: bidTerms(early) });
    expect(school.viewOf(name).asked, name).toHaveLength(expected.includes(name) ? 2 : 0);
    if (expected.includes(name)) bid();
    else expect(bid).toThrow(/no offer|approval/);
  }
});

it("puts a waiting machine's offer on the market when it is approved, under the name that the operator saw", () => {
  const school = new School('approved');
  school.deploy('T');
  school.do('P', { kind: 'offer', offer: OFFER });
  expect(school.market.offers.size).toBe(0);
  expect(school.viewOf('P').admission?.text).toContain(Buffer.from(keyOf('P'), 'base64url').toString('hex', 0, 6));
  school.decide('P', { state: 'approved' });
  expect(school.viewOf('P').asked).toHaveLength(1);
  school.do('P', { kind: 'offer', offer: { ...OFFER, name: 'headmaster' } });
  expect(machineNameOf(school.market, keyOf('P'))).toBe('home');
  expect(machineIdOf(keyOf('-_'))).toBe('fbffbffbffbf');
});

it.each<[string, (school: School) => void]>([
  ['suspension', (school) => school.decide('P', { state: 'suspended' })],
  ['removal', (school) => school.decide('P', { state: 'removed' })],
  ['leaving the group', (school) => school.decide('P', { groups: [] })],
  ["the group's removal", (school) => school.operate((context) => removeGroup(context, 'lab'))],
])('%s ends leases and bids at once, and still pays for merged work', (_, decide) => {
  const school = new School('open');
  school.decide('P', { state: 'approved', groups: ['lab'] });
  const [first, second] = [1, 2].map(() => school.deploy('T', {}, { restrictTo: 'lab' }).order) as [string, string];
  const lease = school.lease('T', 'P', first);
  const bid = school.do('P', { kind: 'bid', bid: bidTerms(second) });
  decide(school);
  expect(school.viewOf('P')).toMatchObject({ asked: [], leases: [{ standing: { reason: 'access-revoked' } }] });
  expect(school.market.orders.get(first)!.life.state).toBe('open');
  expect(() => school.do('T', { kind: 'accept', bid, islands: 1, invitation: 'link' })).toThrow(/no longer allows/);
  school.work('P', lease, 1e5);
  school.do('T', { kind: 'confirm', lease, tokens: 1e5 });
  expect(school.funds('P')).toBe(0.001);
  expect(school.market.reputations.get(keyOf('P'))!.broken).toBe(0);
});

it('does not resell a lease to an order whose restriction excludes its machine', () => {
  const school = new School('open');
  school.fund('U', 10);
  const lease = school.lease('T', 'P', school.deploy('T').order);
  school.do('T', { kind: 'resell', lease, premiumMicro: 0 });
  const { group } = school.deploy('U', {}, { restrictTo: 'approved' });
  expect(() => school.do('U', { kind: 'take-over', lease, group, invitation: 'link' })).toThrow(/restriction/);
  school.decide('P', { state: 'approved' });
  school.do('U', { kind: 'take-over', lease, group, invitation: 'link' });
  expect(school.market.holders.of(keyOf('U'))).toMatchObject([{ provider: keyOf('P'), wasApproved: true }]);
});

it('adopts the leases of a market without a registry, and remembers their machines after pruning', () => {
  const school = new School();
  const lease = school.lease('T', 'P', school.deploy('T').order);
  school.do('Q', { kind: 'offer', offer: OFFER });
  expect(school.market.machines.size).toBe(0);
  school.open('open');
  expect(school.market.leases.get(lease)!.life.state).toBe('active');
  school.open('approved');
  expect(school.market.leases.get(lease)!.life).toMatchObject({ end: 'access-revoked' });
  school.pass(8 * DAY_S, true);
  expect(school.market.leases.size).toBe(0);
  expect(school.market.holders.of(keyOf('T'))).toMatchObject([{ provider: keyOf('P'), wasApproved: false }]);
  expect([...school.market.machines.entries()].map(([key]) => key)).toEqual([keyOf('P')]);
});

describe('an invitation', () => {
  const enroll = (school: School, name: string, code: string) => (): string =>
    school.do(name, { kind: 'enroll', code });

  it('approves its number of machines, however often each restarts, until it expires', () => {
    const school = new School('approved');
    school.invite('two', 2);
    school.invite('late', 1);
    for (const name of 'PPQQP') enroll(school, name, 'two')();
    expect(school.market.machines.get(keyOf('Q'))).toMatchObject({ state: 'approved', groups: ['lab'] });
    expect(enroll(school, 'R', 'two')).toThrow(/used up/);
    school.pass(DAY_S);
    expect(enroll(school, 'R', 'late')).toThrow(/expired/);
  });

  it('brings back a removed machine only if it is newer than the removal, and never a suspended one', () => {
    const school = new School('approved');
    for (const code of ['own', 'older']) school.invite(code, 10);
    enroll(school, 'P', 'own')();
    school.pass(1);
    school.decide('P', { state: 'removed' });
    school.decide('S', { state: 'suspended' });
    // N is the removed machine with a new key.
    expect(enroll(school, 'N', 'own')).toThrow(/revoked/);
    expect(enroll(school, 'P', 'older')).toThrow(/revoked/);
    school.invite('newer', 1);
    expect(enroll(school, 'S', 'newer')).toThrow(/suspension/);
    enroll(school, 'P', 'newer')();
    expect(school.market.machines.get(keyOf('P'))).toMatchObject({ state: 'approved', name: 'Library' });
  });
});
