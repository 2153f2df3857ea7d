import { expect, it } from 'vitest';
import type { Rental } from '../../../src/market/server/schema.ts';
import { apiOver, newRuns, writeRun } from '../../host/api/fixtures.ts';
import { rentFor } from './rented-run.ts';

it('the rental view is shown only to operators, and omits invitations', async () => {
  const runs = newRuns();
  await writeRun(runs, 'sun', { stored: true, summary: false });
  const { as } = apiOver(runs);
  const read = async (role: 'operator' | 'viewer') =>
    (await as(role)('/v1/runs/sun/rental')).json() as Promise<Rental | null>;
  expect(await read('operator')).toBeNull();
  const { deployment, lease, bid } = rentFor(runs, 'sun');
  const rental = await read('operator');
  expect(rental).toMatchObject({
    deployment: { id: deployment, standing: { state: 'active' } },
    leases: [{ id: lease, name: 'P', tokens: 50_000, billedMicro: 500 }],
    bids: [{ id: bid, name: 'Q' }],
  });
  expect(JSON.stringify(rental)).not.toContain('invitation');
  expect(await read('viewer')).toBeNull();
});
