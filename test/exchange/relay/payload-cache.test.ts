import { expect, it } from 'vitest';
import type { Content, Packed } from '../../../src/exchange/protocol/frame.ts';
import { PayloadCache } from '../../../src/exchange/relay/payload-cache.ts';
import type { Region } from '../../../src/exchange/relay/region.ts';

const merged = (version: number): Packed => {
  const content: Content = { kind: 'merged', fragment: 0, version, runStep: version, form: 'update', codec: 'f32' };
  return { content, hash: `hash ${version}`, payload: new Uint8Array([version]) };
};

it('a request for an evicted merge fails immediately, so that the island reconnects', async () => {
  let newest = 0;
  const region = { version: () => newest } as unknown as Region;
  const shelf = new PayloadCache(region, () => {});
  for (newest = 1; newest <= 5; newest++) shelf.put(merged(newest));
  newest = 5;
  const [first, second, next] = [1, 2, 6].map(merged) as [Packed, Packed, Packed];
  await expect(shelf.get(second.content, second.hash)).resolves.toMatchObject({ payload: second.payload });
  await expect(shelf.get(first.content, first.hash)).rejects.toThrow('newer');
  const coming = shelf.get(next.content, next.hash);
  shelf.put(next);
  await expect(coming).resolves.toMatchObject({ payload: next.payload });
});
