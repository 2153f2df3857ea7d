import { encodeNumbers } from '../../src/outer/codecs/numbers.ts';
import { FlyingIsland } from '../../test/coordinator/flying-island.ts';

/** An island of `butterfly.ts`: its connection and its exchange with others are those of `heliotrope join`; it trains nothing, and is always due. Says how long each merge
 * took, from when it was asked to when it had the result. */
const [host, port, invitation, name, elements] = process.argv.slice(2) as [string, string, string, string, string];
// Each has others: what an island has itself it asks nobody for.
const own = Number(name.split('-').at(-1));
const numbers = Float32Array.from({ length: Number(elements) }, (_, i) => Math.sin(i + own));
const payload = encodeNumbers('int4', numbers);
let pulledMs = 0;
const island = new FlyingIsland(Number(port), {
  name,
  invitation,
  host,
  update: async (_, thrifty) => {
    pulledMs = performance.now();
    return thrifty === undefined
      ? { codec: 'int4', payload }
      : { codec: thrifty, payload: encodeNumbers(thrifty, numbers) };
  },
  mayBegin: async () => {},
  isTireless: true,
  // Many that begin at once on a few cores need a while.
  patienceS: 300,
});
for (let version = 1; ; version++) {
  await island.until(() => island.merged.has(version));
  process.stdout.write(`${JSON.stringify({ version, seconds: (performance.now() - pulledMs) / 1000 })}\n`);
}
