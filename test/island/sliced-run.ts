import { MessageChannel } from 'node:worker_threads';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import { sharedJob } from '../../src/coordinator/run/prepare/shared-job.ts';
import type { BandwidthLimiter } from '../../src/exchange/net/bandwidth-limiter.ts';
import { upCodecsOf } from '../../src/exchange/outer/up-codecs.ts';
import { newIdentity } from '../../src/exchange/protocol/identity.ts';
import { openWebSocket } from '../../src/island/node/transport/web-socket-wire.ts';
import { IslandSession } from '../../src/island/runtime.ts';
import { answerAsExchange, RemoteExchange } from '../../src/island/trainer/remote-exchange.ts';
import type { Wire } from '../../src/island/transport/coordinator-socket.ts';
import { ReconnectingConnection } from '../../src/island/transport/reconnecting-connection.ts';
import { SliceSession } from '../../src/island/transport/slice-session.ts';
import type { SliceRequests } from '../../src/island/transport/slice-transfers.ts';
import { type Floats, loadFloats } from '../../src/util/floats.ts';
import { RemoteCalls } from '../../src/util/remote-calls.ts';
import { portOf } from '../../src/util/threads.ts';
import { FRAGMENT, type Hosted, hosted } from '../coordinator/hosted.ts';
import { fakeHost, fakeTrainer } from './fakes.ts';

/** Real sessions, codecs and connections against a real coordinator. Only the training is a formula. */

export const SLICE = 2 ** 18;
export const ELEMENTS = 2 * SLICE + 300;
export const ROUNDS = 3;

export interface TestIsland {
  readonly slices: boolean;
  /** Wraps the slice requests of each connection. */
  readonly requests?: (real: SliceRequests, wire: Wire) => Partial<SliceRequests>;
  readonly up?: BandwidthLimiter;
  /** Whether its trainer has a staging area, as the PyTorch engine does. */
  readonly stages?: boolean;
  /** The clock of its slice session. */
  readonly nowMs?: () => number;
  readonly beforeStep?: (log: readonly string[]) => Promise<void>;
}

export interface TrainedIsland {
  readonly weights: Float32Array;
  readonly log: readonly string[];
  /** The bytes of its slices, and of all its traffic as reported to its owner. */
  readonly sliceBytes: number;
  readonly bytes: number;
  /** The codec of each receipt. */
  readonly codecs: readonly string[];
}

type Hosting = Parameters<typeof hosted>;
export interface SlicedRun {
  readonly outer?: object;
  readonly change?: Hosting[0];
  /** Absent: the run has no slices. */
  readonly hosting?: NonNullable<NonNullable<Hosting[1]>['hosting']>;
  readonly fingerprint?: string | undefined;
}

export async function trainSliced(
  islands: readonly TestIsland[],
  { outer = {}, change = {}, hosting, fingerprint }: SlicedRun,
): Promise<readonly TrainedIsland[]> {
  const given = { strategy: 'diloco', innerSteps: 1, upCodec: 'int4', downCodec: 'int8', schedule: 'fixed', ...outer };
  const file = {
    data: 'a',
    outer: { ...given, sliceElements: SLICE },
    islands: islands.length,
    stop: { steps: ROUNDS },
  };
  const job = resolveJob(parseRunFile(JSON.stringify(file), 'sliced.yaml'), 'sliced');
  const layout = { ...FRAGMENT, elements: ELEMENTS, tensors: [{ ...FRAGMENT.tensors[0]!, elements: ELEMENTS }] };
  const run = await hosted(
    { job: sharedJob(job), ...change },
    {
      elements: ELEMENTS,
      islands: islands.length,
      outer: job.outer,
      leaseMs: 60_000,
      rest: { steps: ROUNDS, upCodecs: upCodecsOf(job.outer, [layout]) },
      ...(hosting && { hosting }),
    },
  );
  try {
    return await Promise.all(islands.map((island, index) => train(run, island, index, fingerprint)));
  } finally {
    await run.close();
  }
}

async function train(run: Hosted, island: TestIsland, index: number, fingerprint?: string): Promise<TrainedIsland> {
  const { port1, port2 } = new MessageChannel();
  answerAsExchange(portOf(port2));
  const calls = new RemoteCalls(portOf(port1), 'exchange');
  const exchange = new RemoteExchange({ call: (...call) => calls.call(...call), end: async () => port1.close() });
  const seen = { weights: new Float32Array(0), log: [] as string[], bytes: 0, codecs: [] as string[] };
  const log = (sentence: string): void => void seen.log.push(sentence);
  const slices = new SliceSession(exchange, (_, bytes) => new Uint8Array(bytes), log, island.nowMs);
  const requests: SliceRequests[] = [];
  const url = `${fingerprint === undefined ? 'ws' : 'wss'}://127.0.0.1:${run.server.port}/v1/run`;
  const connection = new ReconnectingConnection({
    openWire(route, handlers) {
      const wire = openWebSocket(route, handlers);
      const real = wire.sliceRequests!;
      const bound = { put: real.put.bind(real), get: real.get.bind(real), close: () => {}, bytes: 0 };
      requests.push(Object.assign(real, island.requests?.(bound, wire)));
      return wire;
    },
    routes: [{ url, fingerprint, localAddress: undefined }],
    patienceS: 60,
    log,
    slices,
    up: island.up,
    onBytes(bytes) {
      seen.bytes += bytes;
    },
  });
  const load = async (global: Floats): Promise<void> => {
    seen.weights = loadFloats(global).slice();
  };
  const [captured, staged] = [new Float32Array(ELEMENTS), new Float32Array(ELEMENTS)];
  const trainer = fakeTrainer({
    canStage: async () => island.stages === true,
    capture: async () => captured.set(seen.weights),
    readCaptured: async (_, begin, end) => captured.slice(begin, end),
    stage: async (_, __, begin, piece) => staged.set(piece, begin),
    takeStaged: () => load(staged),
    saved: async () => {},
    prepare: (_, [first]) => load(first!),
    async step() {
      await island.beforeStep?.(seen.log);
      seen.weights = seen.weights.map((weight, i) => 0.9 * weight + ((i * (index + 3)) % 257) / 1_000);
      return { loss: 1, gradNorm: 1, tokens: 10, skipped: false };
    },
    snapshot: async () => seen.weights.slice(),
    take: (_, global) => load(global),
  });
  const platform = fakeHost({
    name: `island-${index + 1}`,
    identity: await newIdentity(),
    invitation: await run.invite(),
    keepReceipt: ({ claimed }) => void seen.codecs.push(claimed!.codec),
    say: log,
  });
  Object.defineProperty(platform, 'exchangesSlices', { get: () => island.slices && slices.isUsable });
  try {
    const ending = await new IslandSession(platform, connection, trainer, exchange).run();
    if (ending !== 'finished') throw new Error(`the run has ${ending}: ${seen.log.join('\n')}`);
    // The connection reports its bytes when it has closed.
    connection.close();
    return Object.assign(seen, { sliceBytes: requests.reduce((sum, { bytes }) => sum + bytes, 0) });
  } finally {
    connection.close();
    await exchange.release();
  }
}
