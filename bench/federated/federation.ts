import { parseRunFile, resolveJob } from '../../src/config/run-file.ts';
import { openLearning } from '../../src/launch/simulated/open-learning.ts';
import type { Partitioning } from '../../src/simulate/learning/partition.ts';
import { trainWorld } from '../../src/simulate/simulation.ts';
import type { CurvePoint } from '../../src/simulate/world/description.ts';
import { officialSplit, wholeMnist } from './whole-mnist.ts';

/**
 * A federated MNIST experiment. Defaults follow McMahan et al. (arXiv 1602.05629): 100 clients, 10 per round, E = 1, B
 * = 10.
 */
export interface Federation {
  readonly dealing: Partitioning;
  /** Learning rate of the clients' SGD. */
  readonly rate: number;
  readonly rounds: number;
  readonly clients?: number;
  /** Additional `outer` settings. */
  readonly outer?: Readonly<Record<string, unknown>>;
  /** Local steps per round. */
  readonly steps?: number;
  readonly batch?: number;
  /** Steps per second of a client, by index. Default: 100. */
  readonly speedOf?: (client: number) => number;
  /** Stop at the first evaluation that reaches this test accuracy. */
  readonly accuracy?: number;
  /** Rounds between evaluations. */
  readonly every?: number;
  readonly seed?: number;
}

export interface Learned {
  readonly curve: readonly CurvePoint[];
  /** Rounds needed to reach the target accuracy; undefined if it was not reached. */
  readonly reached: number | undefined;
  /** Final test accuracy. */
  readonly accuracy: number;
  readonly secondsARound: number;
}

/** McMahan et al.'s 2NN. */
const MODEL = { architecture: 'mlp', hidden: [200, 200] };

export async function learn(federation: Federation): Promise<Learned> {
  const { dealing, rate, rounds, clients = 100, steps = 60, batch = 10, every = 1, seed = 1 } = federation;
  const { outer = {}, accuracy = 1, speedOf = () => 100 } = federation;
  const { heldOut, images, labels } = wholeMnist();
  const file = {
    model: MODEL,
    data: { images, labels, heldOut },
    islands: clients,
    batch,
    inner: {
      optimizer: 'sgd',
      rate,
      sgdMomentum: 0,
      schedule: 'constant',
      warmUpSteps: 0,
      weightDecay: 0,
      clipNorm: 1e3,
    },
    outer: { strategy: 'fedavg', innerSteps: steps, sampling: { sites: 10 }, ...outer },
    stop: { steps: steps * rounds },
    evaluation: { everyMerges: every, tokens: 10_000 },
    seed,
  };
  const job = resolveJob(parseRunFile(JSON.stringify(file), 'federation'), 'federation');
  const names = Array.from({ length: clients }, (_, i) => `client-${i + 1}`);
  const { learning, run, close } = await openLearning(job, '/', names, dealing, 600_000, await officialSplit(job));
  const islands = names.map((name, i) => ({
    name,
    stepMs: 1_000 / speedOf(i),
    upBitsPerS: 1e9,
    downBitsPerS: 1e9,
    roundTripMs: 20,
  }));
  const stop = new AbortController();
  const onMeasured = (point: CurvePoint): void => {
    if (point.accuracy! >= accuracy) stop.abort();
    if (point.merges % 10 === 0 || stop.signal.aborted)
      console.error(
        `  round ${point.merges}: ${(100 * point.accuracy!).toFixed(2)} % accuracy, loss ${point.loss.toFixed(3)}`,
      );
  };
  const beganMs = performance.now();
  const world = { run, host: { upBitsPerS: 1e10, downBitsPerS: 1e10 }, islands };
  const { curve, merges } = await trainWorld(world, learning, { onMeasured, signal: stop.signal });
  await close();
  return {
    curve: curve!,
    reached: curve!.find((point) => point.accuracy! >= accuracy)?.merges,
    accuracy: curve!.at(-1)!.accuracy!,
    secondsARound: (performance.now() - beganMs) / 1_000 / merges,
  };
}
