import { describe, expect, it } from 'vitest';
import { imbalanceOf } from '../../src/market/core/ledger/ledger.ts';
import { reliabilityOf } from '../../src/market/core/matching/reputation.ts';
import { chanceAfter, chanceOfCheck, NEWCOMER_RELIABILITY } from '../../src/market/core/verification-rate.ts';
import { keyOf, World } from './world.ts';

const REJECT = { kind: 'reject', check: 'computed-again', evidence: 'its steps lead elsewhere' } as const;

function working() {
  const world = new World();
  world.fund('T', 10);
  const { deployment, order } = world.deploy('T');
  const lease = world.lease('T', 'P', order);
  world.pass(600);
  world.work('P', lease, 300_000);
  const paymentsOf = () => world.market.payments.of(lease);
  return { world, deployment, lease, paymentsOf };
}

describe('work that fails verification', () => {
  it('is not paid, nor is work that its provider submits later', () => {
    const { world, deployment, lease, paymentsOf } = working();
    world.do('T', { ...REJECT, lease });
    expect(world.market.leases.get(lease)!.life).toMatchObject({ state: 'closed', end: 'false-work' });
    world.do('T', { kind: 'close-deployment', deployment, because: 'run-is-over' });
    world.work('P', lease, 200_000);
    expect(paymentsOf().length).toBe(2);
    for (const { life, objection } of paymentsOf())
      expect([life.state, objection]).toEqual(['objected', { check: REJECT.check, evidence: REJECT.evidence }]);
    // Without a dispute, the tenant is refunded.
    world.pass(90_000);
    expect([world.funds('P'), world.funds('T')]).toEqual([0, 10]);
    expect(imbalanceOf(world.market)).toBeUndefined();
  });

  it('counts against its provider even if it is found after the run', () => {
    const [before, after] = [working(), working()];
    before.world.do('T', { ...REJECT, lease: before.lease });
    after.world.do('T', { kind: 'close-deployment', deployment: after.deployment, because: 'run-is-over' });
    after.world.do('T', { ...REJECT, lease: after.lease });
    after.world.do('T', { ...REJECT, lease: after.lease });
    const [known, found] = [before, after].map(({ world }) => reliabilityOf(world.market, keyOf('P')));
    expect(found).toBeCloseTo(known!);
    expect(found).toBeLessThan(NEWCOMER_RELIABILITY);
  });

  it('is paid, with the rest of its lease, if the operator overrules the objection', () => {
    const { world, lease, paymentsOf } = working();
    world.do('T', { ...REJECT, lease });
    const [payment] = paymentsOf();
    world.do('P', { kind: 'dispute', payment: payment!.id, answer: 'compute it again yourself' });
    world.do(null, { kind: 'decide', payment: payment!.id, paid: true });
    world.work('P', lease, 200_000);
    world.pass(600);
    expect(paymentsOf().map(({ life }) => (life as { end?: string }).end)).toEqual(['paid', 'paid']);
  });

  it('can be rejected only by the tenant', () => {
    const { world, lease } = working();
    expect(() => world.do('U', { ...REJECT, lease })).toThrowError(expect.objectContaining({ code: 'HELIO-7005' }));
  });
});

it('verifies new providers often, reliable ones rarely, and every provider sometimes', () => {
  const chances = [0.3, NEWCOMER_RELIABILITY, 0.9, 0.95, 1].map(chanceOfCheck);
  expect(chances).toEqual(chances.toSorted((a, b) => b - a));
  expect(chances[1]).toBeCloseTo(0.133, 3);
  expect(chances.at(-1)).toBe(0.02);
  expect([0, 4, 1_000].map((stood) => chanceAfter(0.1, stood))).toEqual([0.1, 0.05, 0.02]);
});
