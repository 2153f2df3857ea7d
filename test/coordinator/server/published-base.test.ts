import { expect, it, onTestFinished } from 'vitest';
import { contentHash } from '../../../src/exchange/protocol/hash.ts';
import { CAPABILITIES } from '../../../src/exchange/protocol/versions.ts';
import { largeJob } from '../../island/large-job.ts';
import { hosted, Puppet } from '../hosted.ts';

it('an island gets a published base if it can read one, and otherwise the expanded base', async () => {
  const [published, expanded] = [Buffer.from('four bits'), Buffer.from('sixteen bits')];
  const offerOf = async (payload: Buffer) => ({ hash: await contentHash(payload), bytes: payload.length });
  let expandedOffer: ReturnType<typeof offerOf> | undefined;
  const expandedBase = { payload: expanded, offer: () => (expandedOffer ??= offerOf(expanded)) };
  const run = await hosted({ job: largeJob(), base: published, baseOffer: offerOf(published), expandedBase });
  onTestFinished(() => run.close());
  async function expectBase(name: string, capabilities: readonly string[], base: Buffer): Promise<void> {
    const island = new Puppet(run.server.port, name);
    onTestFinished(() => island.close());
    await island.hello(run.invite(), { capabilities });
    const offer = await offerOf(base);
    expect((await island.hears('admitted')).preview!.base).toEqual(offer);
    await island.until(() => island.frames.some((frame) => frame.includes('"kind":"base"')));
    const frame = island.frames.find((each) => each.includes('"kind":"base"'))!;
    expect([frame.includes(offer.hash), frame.includes(base)]).toEqual([true, true]);
  }
  await expectBase('new', CAPABILITIES, published);
  // Expanding a large base for its hash takes minutes.
  expect(expandedOffer).toBeUndefined();
  await expectBase(
    'old',
    CAPABILITIES.filter((name) => name !== 'published-base'),
    expanded,
  );
});
