import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type { Figure } from '../common/figures.ts';
import { heliotrope } from './processes.ts';
import { mnistFiles } from './whole-mnist.ts';

const [BATCH, STEPS] = [500, 1_200];
/** A run must validate on some of its own images. The figure is measured on the test set instead. */
const HELD_OUT = 0.001;

/**
 * DP-SGD accuracy by ε: the 2NN on MNIST with a fixed number of steps (Abadi et al., arXiv 1607.00133, section 5.2).
 */
export async function epsilons(): Promise<readonly Figure[]> {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-epsilon-'));
  try {
    const figures: Figure[] = [];
    for (const epsilon of [1, 3, 8, undefined]) figures.push(await accuracyFor(epsilon, folder));
    return figures;
  } finally {
    rmSync(folder, { recursive: true });
  }
}

async function accuracyFor(epsilon: number | undefined, folder: string): Promise<Figure> {
  const { training, test } = mnistFiles();
  const name = epsilon === undefined ? 'plain' : `epsilon-${epsilon}`;
  const job = {
    model: { architecture: 'mlp', hidden: [200, 200] },
    data: { images: training[0], labels: training[1], heldOut: HELD_OUT },
    islands: 1,
    batch: BATCH,
    inner: {
      optimizer: 'sgd',
      rate: epsilon === undefined ? 0.5 : 2,
      sgdMomentum: 0,
      weightDecay: 0,
      ...(epsilon === undefined ? {} : { differentialPrivacy: { epsilon, clip: 1 } }),
    },
    outer: { strategy: 'fedavg', innerSteps: 100 },
    stop: { steps: STEPS },
    evaluation: { everyMerges: 100, tokens: 10_000 },
  };
  console.error(name);
  writeFileSync(path.join(folder, `${name}.yaml`), JSON.stringify(job));
  await heliotrope(['train', `${name}.yaml`], folder);
  const files = test.flatMap((file) => ['--data', file]);
  const { accuracy } = await heliotrope<{ readonly accuracy: number }>(['eval', name, ...files], folder);
  return {
    id: `federated.${name}`,
    value: 100 * accuracy,
    unit: '%',
    target: null,
    met: null,
    note: `${epsilon === undefined ? 'without noise' : `ε ${epsilon} for each training image`}: 2NN on MNIST, ${STEPS} steps of ${BATCH}`,
  };
}
