import { afterEach, expect, it } from 'vitest';
import { BandwidthLimiter } from '../../../src/exchange/net/bandwidth-limiter.ts';
import { newIdentity } from '../../../src/exchange/protocol/identity.ts';
import { type Hosted, hosted, Puppet } from '../../coordinator/hosted.ts';

let run: Hosted;
let island: Puppet;
afterEach(async () => {
  island.close();
  await run.close();
});

it('bandwidth is measured from regular traffic', async () => {
  const up = new BandwidthLimiter();
  up.share.bitsPerS = 10e6;
  run = await hosted({ up }, { elements: 2 ** 17 });
  island = new Puppet(run.server.port, 'attic', newIdentity());
  await island.hello(await run.invite(), { capabilities: ['short-pieces'] });
  const quality = () => run.server.links.get('attic')!;
  await expect.poll(() => quality().downBitsPerS, { timeout: 20_000 }).not.toBeNull();
  expect(quality().roundTripMs).toBeGreaterThan(0);
  // 0.5 MiB at the capped rate. A busy machine can only lower the result.
  expect(quality().downBitsPerS).toBeGreaterThan(0);
  expect(quality().downBitsPerS).toBeLessThan(40e6);
  expect(quality().upBitsPerS).toBeNull();
});
