import { encodeNumbers } from '../../src/outer/codecs/numbers.ts';
import { FlyingIsland } from '../../test/coordinator/flying-island.ts';

/**
 * Island process for `butterfly.ts`. Uses the connection and peer exchange of `heliotrope join`, but does not train and
 * is always ready to merge. Prints each merge's latency from pull request to result.
 */
const [host, port, invitation, name, elements] = process.argv.slice(2) as [string, string, string, string, string];
// Each island needs distinct values, because an island does not download content that it already has.
const own = Number(name.split('-').at(-1));
const numbers = Float32Array.from({ length: Number(elements) }, (_, i) => Math.sin(i + own));
const payload = encodeNumbers('int4', numbers);
let pulledMs = 0;
const island = new FlyingIsland(Number(port), {
  name,
  invitation,
  host,
  update: async (_, slowLinkCodec) => {
    pulledMs = performance.now();
    return slowLinkCodec === undefined
      ? { codec: 'int4', payload }
      : { codec: slowLinkCodec, payload: encodeNumbers(slowLinkCodec, numbers) };
  },
  mayBegin: async () => {},
  isTireless: true,
  // Many processes that start at once on a few cores need a long timeout.
  patienceS: 300,
});
for (let version = 1; ; version++) {
  await island.until(() => island.merged.has(version));
  process.stdout.write(`${JSON.stringify({ version, seconds: (performance.now() - pulledMs) / 1000 })}\n`);
}
