import path from 'node:path';
import { FragmentExchange } from '../../src/island/core/fragment-exchange.ts';
import type { IslandExchange } from '../../src/island/core/trainer-interface.ts';
import { NodeTrainerPlatform } from '../../src/island/node/trainer/platform.ts';
import { routesOf } from '../../src/island/node/transport/routes.ts';
import { openWebSocket } from '../../src/island/node/transport/web-socket-wire.ts';
import { type Ending, IslandSession } from '../../src/island/runtime.ts';
import { LocalTrainer } from '../../src/island/trainer/local-trainer.ts';
import { ReconnectingConnection } from '../../src/island/transport/reconnecting-connection.ts';
import { newIdentity } from '../../src/protocol/identity.ts';
import { readLink } from '../../src/protocol/invitation.ts';
import type { Floats } from '../../src/util/floats.ts';
import { VERSION } from '../../src/util/package.ts';

/**
 * Runs several real islands in one process, each with its own key, connection, data and engine. They use no worker
 * threads, which would need more memory than the islands themselves. Arguments: invitation link, state folder, island
 * names.
 */
const [link, folder, ...names] = process.argv.slice(2);
const { invitation, ...ways } = readLink(link!);
const routes = routesOf(ways, []);

const endings = await Promise.all(names.map(island));
process.exit(endings.every((ending) => ending === 'finished') ? 0 : 1);

async function island(name: string): Promise<Ending> {
  const machine = new NodeTrainerPlatform();
  machine.useDelivery({ routes, patienceMs: 300_000, cacheBytes: 1e8 });
  const connection = new ReconnectingConnection({ openWire: openWebSocket, routes, patienceS: 300, log: () => {} });
  const host = {
    name,
    identity: await newIdentity(),
    invitation,
    software: `heliotrope ${VERSION}`,
    threads: 1,
    engine: { device: 'cpu', onProcessor: [] },
    stateFolder: (run: string) => path.join(folder!, `${run}-${name}`),
    data: { kind: 'delivered' },
    evaluates: true,
    kind: 'process',
    keepReceipt: () => {},
    nowMs: () => performance.now(),
    cpuS: () => 0,
    peakMemoryBytes: () => 0,
    trace: () => {},
    say: () => {},
  } as const;
  const session = new IslandSession(host, connection, new LocalTrainer(machine), inlineExchange());
  return session.run().finally(() => connection.close());
}

/** Runs the fragment exchange on the main thread. */
function inlineExchange(): IslandExchange {
  let inner: FragmentExchange<Floats>;
  return {
    prepare: async (...args) => {
      inner = new FragmentExchange(...args);
    },
    contribute: async (...args) => inner.contribute(...args),
    meet: async (...args) => inner.meet(...args),
    met: async (...args) => inner.met(...args),
    contributeMasked: async (...args) => inner.contributeMasked(...args),
    receive: async (...args) => inner.receive(...args),
    show: async (...args) => inner.show(...args),
    reset: async (...args) => inner.reset(...args),
    rebase: async (...args) => inner.rebase(...args),
    save: async () => inner.save(),
    load: async (state) => inner.load(state),
    release: async () => {},
  };
}
