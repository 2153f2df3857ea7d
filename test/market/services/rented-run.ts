import path from 'node:path';
import { writeRental } from '../../../src/coordinator/run-folder/rental-file.ts';
import { participantViewOf } from '../../../src/market/server/views.ts';
import { bidTerms, keyOf, OFFER, World } from '../world.ts';

/** Writes a tenant's run folder with one rented island and a bid from another provider. @returns the IDs */
export function rentFor(runs: string, run: string): Readonly<Record<'deployment' | 'lease' | 'bid', string>> {
  const world = new World();
  world.fund('T', 20);
  for (const name of ['P', 'Q']) world.do(name, { kind: 'offer', offer: { ...OFFER, name } });
  const { deployment, order } = world.deploy('T', {}, { islands: 2 }, true);
  const lease = world.lease('T', 'P', order);
  world.pass(100);
  world.work('P', lease, 50_000);
  const bid = world.do('Q', { kind: 'bid', bid: bidTerms(order) });
  writeRental(path.join(runs, run), deployment, {
    version: '1',
    ...participantViewOf(world.market, keyOf('T'), world.nowS),
  });
  return { deployment, lease, bid };
}
