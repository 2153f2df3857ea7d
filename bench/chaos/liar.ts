import path from 'node:path';
import { parseArgs } from 'node:util';
import { loadOrCreateIdentity } from '../../src/coordinator/config/identity-file.ts';
import { readLink } from '../../src/exchange/protocol/invitation.ts';
import { islandPath } from '../../src/exchange/protocol/messages.ts';
import { runIsland } from '../../src/island/node/run-island.ts';
import { VERSION } from '../../src/util/package.ts';
import { seededRandom } from '../../src/util/random.ts';
import { LIES, type Lie, type LieName } from '../../test/coordinator/liars.ts';
import { LyingConnection } from '../../test/island/lying-connection.ts';

/** A Byzantine island: runs like `heliotrope join`, but switches to a random attack every few seconds. */
const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    name: { type: 'string' },
    state: { type: 'string' },
    /** A site's own file. */
    data: { type: 'string' },
    seed: { type: 'string', default: '1' },
    /** Use this one attack throughout. */
    lie: { type: 'string' },
    /** Tell no lie, but train with this multiple of the run's learning rates. */
    'rate-factor': { type: 'string' },
  },
});
const EVERY_MS = 5_000;
const log = (message: string): void => void process.stderr.write(`${values.name}: ${message}\n`);
const random = seededRandom(Number(values.seed));
/**
 * A non-finite update gets the island banned, and a round number that is too high makes its later updates look merged.
 * Either would leave the rest of the run undisturbed. Near-zero models are the job of `outer.averaging`.
 */
const SKIPPED: readonly LieName[] = ['is not finite', 'counts rounds wrongly', 'is tiny'];
const names = (Object.keys(LIES) as LieName[]).filter((lie) => !SKIPPED.includes(lie));
const chosen = (): LieName => (values.lie as LieName | undefined) ?? names[random.integer(names.length)]!;
let [name, sinceMs] = [chosen(), performance.now()];
const lie = (): Lie => {
  if (values['rate-factor'] !== undefined) return { rateFactor: Number(values['rate-factor']) };
  if (performance.now() - sinceMs > EVERY_MS) {
    [name, sinceMs] = [chosen(), performance.now()];
    log(`switching to attack: ${name}`);
  }
  return LIES[name];
};

const { addresses, run, secure, fingerprint, invitation } = readLink(positionals[0]!);
const identity = await loadOrCreateIdentity(path.join(values.state!, 'island.key'));
await runIsland({
  routes: addresses.map((address) => ({
    url: `${secure ? 'wss' : 'ws'}://${address}${islandPath(run)}`,
    fingerprint,
    localAddress: undefined,
  })),
  name: values.name!,
  identity,
  invitation,
  software: `heliotrope ${VERSION}`,
  threads: 1,
  device: 'cpu',
  stateFolder: () => values.state!,
  data: values.data === undefined ? { kind: 'delivered' } : { kind: 'own', paths: [path.resolve(values.data)] },
  cacheBytes: 1e9,
  evaluates: true,
  patienceS: 60,
  log,
  traceFile: undefined,
  signal: new AbortController().signal,
  over: (connection) => new LyingConnection(connection, { identity, random, lie }),
});
