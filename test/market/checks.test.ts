import { describe, expect, it } from 'vitest';
import { imbalanceOf } from '../../src/market/core/ledger/ledger.ts';
import { reliabilityOf } from '../../src/market/core/matching/reputation.ts';
import { chanceAfter, chanceOfCheck, NEWCOMER } from '../../src/market/core/verification-rate.ts';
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

describe('work that was found false', () => {
  it('is not paid, nor is what its provider hands in later, when nobody looks any more', () => {
    const { world, deployment, lease, paymentsOf } = working();
    world.do('T', { ...REJECT, lease });
    expect(world.market.leases.get(lease)!.life).toMatchObject({ state: 'closed', end: 'false-work' });
    world.do('T', { kind: 'close-deployment', deployment, because: 'run-is-over' });
    world.work('P', lease, 200_000);
    expect(paymentsOf().length).toBe(2);
    for (const { life, objection } of paymentsOf())
      expect([life.state, objection]).toEqual(['objected', { check: REJECT.check, evidence: REJECT.evidence }]);
    // Nobody disputes it: the tenant has his credits back.
    world.pass(90_000);
    expect([world.funds('P'), world.funds('T')]).toEqual([0, 10]);
    expect(imbalanceOf(world.market)).toBeUndefined();
  });

  it('that is found when the run is over counts against its provider all the same', () => {
    const [before, after] = [working(), working()];
    before.world.do('T', { ...REJECT, lease: before.lease });
    after.world.do('T', { kind: 'close-deployment', deployment: after.deployment, because: 'run-is-over' });
    after.world.do('T', { ...REJECT, lease: after.lease });
    after.world.do('T', { ...REJECT, lease: after.lease });
    const [known, found] = [before, after].map(({ world }) => reliabilityOf(world.market, keyOf('P')));
    expect(found).toBeCloseTo(known!);
    expect(found).toBeLessThan(NEWCOMER);
  });

  it('that was none, as the operator says, is paid, and so is the rest of its lease', () => {
    const { world, lease, paymentsOf } = working();
    world.do('T', { ...REJECT, lease });
    const [payment] = paymentsOf();
    world.do('P', { kind: 'dispute', payment: payment!.id, answer: 'compute it again yourself' });
    world.do(null, { kind: 'decide', payment: payment!.id, paid: true });
    world.work('P', lease, 200_000);
    world.pass(600);
    expect(paymentsOf().map(({ life }) => (life as { end?: string }).end)).toEqual(['paid', 'paid']);
  });

  it('is the word of the tenant alone', () => {
    const { world, lease } = working();
    expect(() => world.do('U', { ...REJECT, lease })).toThrowError(expect.objectContaining({ code: 'HELIO-7005' }));
  });
});

it('who is new is looked at often, who kept his leases seldom, and nobody never', () => {
  const chances = [0.3, NEWCOMER, 0.9, 0.95, 1].map(chanceOfCheck);
  expect(chances).toEqual(chances.toSorted((a, b) => b - a));
  expect(chances[1]).toBeCloseTo(0.133, 3);
  expect(chances.at(-1)).toBe(0.02);
  expect([0, 4, 1_000].map((stood) => chanceAfter(0.1, stood))).toEqual([0.1, 0.05, 0.02]);
});
