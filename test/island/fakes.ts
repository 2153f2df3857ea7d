import { newIdentity } from '../../src/exchange/protocol/identity.ts';
import { FragmentExchange } from '../../src/island/core/fragment-exchange.ts';
import type { IslandPlatform } from '../../src/island/core/platform.ts';
import type { IslandExchange, IslandTrainer } from '../../src/island/core/trainer-interface.ts';
import type { Floats } from '../../src/util/floats.ts';

const IDENTITY = await newIdentity();

/** A platform that does nothing. */
export const fakeHost = (change: Partial<IslandPlatform> = {}): IslandPlatform => ({
  name: 'island-1',
  identity: IDENTITY,
  invitation: null,
  software: 'test',
  threads: 1,
  engine: { device: 'cpu', onProcessor: [] },
  stateFolder: () => '',
  data: { kind: 'delivered' },
  evaluates: true,
  kind: 'process',
  keepReceipt: () => {},
  nowMs: () => performance.now(),
  cpuS: () => 0,
  peakMemoryBytes: () => 0,
  trace: () => {},
  say: () => {},
  ...change,
});

/** A trainer that computes nothing. */
export const fakeTrainer = (change: Partial<IslandTrainer> = {}): IslandTrainer => ({
  prepare: async () => {},
  step: () => new Promise((resolve) => setTimeout(resolve, 1, { loss: 1, gradNorm: 1, tokens: 10, skipped: false })),
  snapshot: async () => new Float32Array(1),
  take: async () => {},
  evaluate: async () => ({ lossSum: 1, tokens: 1 }),
  save: async () => {},
  restore: async () => null,
  skipTo: async (step) => step,
  release: async () => {},
  ...change,
});

/** An exchange that runs in this thread. */
export function realExchange(): IslandExchange {
  let inner: FragmentExchange<Floats> | undefined;
  return {
    prepare: async (...args) => {
      inner = new FragmentExchange(...args);
    },
    contribute: async (...args) => inner!.contribute(...args),
    meet: async (...args) => inner!.meet(...args),
    met: async (...args) => inner!.met(...args),
    contributeMasked: async (...args) => inner!.contributeMasked(...args),
    receive: async (...args) => inner!.receive(...args),
    show: async (...args) => inner!.show(...args),
    reset: async (...args) => inner!.reset(...args),
    rebase: async (...args) => inner!.rebase(...args),
    save: async () => inner!.save(),
    load: async (state) => inner!.load(state),
    release: async () => {},
  };
}

/** An exchange that skips encoding and decoding. */
export const idleExchange: IslandExchange = {
  prepare: async () => {},
  contribute: async () => ({ form: 'update', codec: 'f32', payload: new Uint8Array(4) }),
  meet: async () => ({ form: 'update', codec: 'int8', payload: new Uint8Array(4) }),
  met: async () => new Float32Array(1),
  contributeMasked: async () => ({
    encoded: { form: 'masked', codec: 'f32', payload: new Uint8Array(8) },
    clipped: 0,
  }),
  receive: async () => new Float32Array(1),
  show: async () => {},
  reset: async () => {},
  rebase: async () => {},
  save: async () => ({ residuals: [], memories: [] }),
  load: async () => {},
  release: async () => {},
};
