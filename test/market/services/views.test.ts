import { expect, it } from 'vitest';
import { MAX_LIST_LENGTH } from '../../../src/market/server/schema.ts';
import { participantViewOf } from '../../../src/market/server/views.ts';
import { keyOf, OFFER, World } from '../world.ts';

it('a participant sees its active lease, however many newer ones are closed', () => {
  const world = new World();
  world.fund('T', 20);
  const lease = world.lease('T', 'P', world.deploy('T').order);
  const { leases } = world.market;
  for (let i = 0; i <= MAX_LIST_LENGTH; i++)
    leases.set(`over-${i}`, {
      ...leases.get(lease)!,
      id: `over-${i}`,
      life: { state: 'closed', end: 'reclaimed', sinceS: world.nowS + 1 },
    });
  expect(participantViewOf(world.market, keyOf('P'), world.nowS).leases[0]!.id).toBe(lease);
});

it('a provider sees a funded order, however many newer ones are unfunded', () => {
  const world = new World();
  world.fund('T', 20);
  world.do('P', { kind: 'offer', offer: OFFER });
  const { order } = world.deploy('T');
  world.pass(10);
  world.fund('U', 1);
  const poor = world.deploy('U', { depositMicro: 1 });
  for (let i = 0; i <= MAX_LIST_LENGTH; i++)
    world.market.orders.set(`poor-${i}`, { ...world.market.orders.get(poor.order)!, id: `poor-${i}` });
  expect(participantViewOf(world.market, keyOf('P'), world.nowS).asked[0]!.id).toBe(order);
});
