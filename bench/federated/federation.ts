import { parseRunFile, resolveJob } from '../../src/config/run-file.ts';
import { openLearning } from '../../src/run/simulated/open-learning.ts';
import type { Partitioning } from '../../src/simulate/learning/partition.ts';
import { trainWorld } from '../../src/simulate/simulation.ts';
import type { CurvePoint } from '../../src/simulate/world/description.ts';
import { wholeMnist } from './whole-mnist.ts';

/** A federation that learns MNIST: McMahan et al., arXiv 1602.05629, have a hundred clients, ten of them a round, E 1 and B 10. */
export interface Federation {
  readonly dealing: Partitioning;
  /** Of the clients' SGD. */
  readonly rate: number;
  readonly rounds: number;
  readonly clients?: number;
  /** Settings of `outer` beside the steps of a round. */
  readonly outer?: Readonly<Record<string, unknown>>;
  /** Steps of a client in a round. */
  readonly steps?: number;
  readonly batch?: number;
  /** Steps a second of a client, by its number; 100 where left out. */
  readonly speedOf?: (client: number) => number;
  /** Ends with the first round after which so many of the test's digits are right. */
  readonly accuracy?: number;
  /** Rounds between two measurements. */
  readonly every?: number;
  readonly seed?: number;
}

export interface Learned {
  readonly curve: readonly CurvePoint[];
  /** Rounds until the accuracy that was asked for; undefined where it was not reached. */
  readonly reached: number | undefined;
  /** Share of the test's digits that were right at last. */
  readonly accuracy: number;
  readonly secondsARound: number;
}

/** The model of McMahan's 2NN. */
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
  const { learning, run, close } = await openLearning(job, '/', names, dealing, 600_000);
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
        `  round ${point.merges}: ${(100 * point.accuracy!).toFixed(2)} % right, loss ${point.loss.toFixed(3)}`,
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
