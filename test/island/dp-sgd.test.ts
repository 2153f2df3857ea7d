import { chacha20 } from '@noble/ciphers/chacha.js';
import { describe, expect, it } from 'vitest';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import type { ExampleReader } from '../../src/data/batches.ts';
import { rowsByNumber, rowsOfSet } from '../../src/data/examples.ts';
import type { RandomBytes } from '../../src/exchange/privacy/differential/grid-noise.ts';
import { nearlyExactEpsilon } from '../../src/exchange/privacy/differential/loss-distribution.ts';
import type { IslandCheckpointStore } from '../../src/island/core/checkpoint-store.ts';
import { PrivateExamples } from '../../src/island/features/dp-sgd/dp-sgd.ts';
import { nodeRuntime } from '../../src/ml/engine/node-runtime.ts';
import { type ModelConfig, parametersOf } from '../../src/ml/models/model.ts';
import { initializeParameters } from '../../src/ml/tensor/parameters.ts';
import { readSafetensors } from '../../src/ml/tensor/safetensors.ts';
import { Trainer } from '../../src/ml/training/trainer.ts';
import { isWarning } from '../../src/util/notices.ts';
import { seededRandom } from '../../src/util/random.ts';

const EXAMPLES = 100;
const STEPS = 150;
const BATCH = 20;
const CLASSES = 8;

/** Random points with random labels, which a model can only memorize. */
function points(seed: number): ExampleReader {
  const random = seededRandom(seed);
  const set = {
    count: EXAMPLES,
    shape: [10],
    features: Float32Array.from({ length: 10 * EXAMPLES }, () => random.normal()),
    targets: BigInt64Array.from({ length: EXAMPLES }, () => BigInt(random.integer(CLASSES))),
    outputs: CLASSES,
  };
  return rowsByNumber(
    rowsOfSet(set),
    Uint32Array.from({ length: EXAMPLES }, (_, i) => i),
  );
}
const members = points(1);
const model: ModelConfig = { architecture: 'mlp', inputs: 10, hidden: [64], outputs: CLASSES, task: 'classification' };

const jobWith = (privacy: string) =>
  resolveJob(
    parseRunFile(
      `{ model: { architecture: mlp }, data: { table: t.csv, target: t }, batch: ${BATCH}, stop: { steps: ${STEPS} }, inner: { differentialPrivacy: ${privacy} } }`,
      'test.yaml',
    ),
    'test',
  );

function seeded(seed: number): RandomBytes {
  let block = 0;
  return (into) => {
    chacha20(new Uint8Array(32).fill(seed), new Uint8Array(12), new Uint8Array(into.length), into, block);
    block += Math.ceil(into.length / 64);
  };
}

function memory(): IslandCheckpointStore {
  const files = new Map<string, Uint8Array>();
  return {
    names: async () => [...files.keys()],
    write: async (name, file) => void files.set(name, file.subarray(0, file.length)),
    open: async (name) => readSafetensors(files.get(name)!, name),
    remove: async (name) => void files.delete(name),
  };
}

async function opened(privacy: string, place = memory()) {
  const said: string[] = [];
  const warnings: string[] = [];
  const examples = await PrivateExamples.open({
    job: jobWith(privacy),
    examples: members,
    trained: 1_000,
    place,
    random: seeded(5),
    say: (sentence, code) => {
      said.push(sentence);
      if (isWarning(code)) warnings.push(sentence);
    },
  });
  return { examples, said, warnings };
}

describe('DP-SGD on an island', () => {
  it('calibrates the noise to the run’s ε, and logs both before training', async () => {
    const { examples, said } = await opened('{ epsilon: 3 }');
    for (let step = 0; step < STEPS; step++) expect(await examples.draw(step)).not.toBeNull();
    expect(examples.epsilon).toBeLessThanOrEqual(3);
    expect(examples.epsilon).toBeGreaterThan(2.9);
    expect(said).toHaveLength(1);
    expect(said[0]).toMatch(
      /ε (2\.9\d|3\.00) at δ 0.00001 after 150 steps; noise multiplier \d\.\d+, each step samples 20 % of the 100 examples/,
    );
  });

  it('takes no step beyond the privacy budget', async () => {
    const { examples, said } = await opened('{ epsilon: 3, noise: 2 }');
    let steps = 0;
    while ((await examples.draw(steps)) !== null) steps++;
    const rate = BATCH / EXAMPLES;
    expect(nearlyExactEpsilon([{ noise: 2, rate, steps }], 1e-5)).toBeLessThanOrEqual(3);
    expect(nearlyExactEpsilon([{ noise: 2, rate, steps: steps + 1 }], 1e-5)).toBeGreaterThan(3);
    expect(said.at(-1)).toMatch(/will not train on its data/);
  });

  it.each([
    ['{ epsilon: 3 }', []],
    ['{ epsilon: 3, noise: 2 }', ['will stop training early', 'the budget is exhausted']],
    ['{ epsilon: 3, delta: 0.5 }', ['δ 0.5 is too large']],
  ])('with %s, a quiet island warns of %j', async (privacy, expected) => {
    const { examples, warnings } = await opened(privacy);
    for (let step = 0; step <= STEPS; step++) await examples.draw(step);
    expect(warnings).toEqual(expected.map((text) => expect.stringContaining(text)));
  });

  it('restores the spent budget after a restart, without the steps that were never released', async () => {
    const place = memory();
    const said = (steps: number) => nearlyExactEpsilon([{ noise: 4, rate: BATCH / EXAMPLES, steps }], 1e-5);
    const before = await opened('{ epsilon: 3, noise: 4 }', place);
    for (let step = 0; step < 44; step++) {
      await before.examples.draw(step);
      if (step === 40) await before.examples.commit();
    }
    const { examples } = await opened('{ epsilon: 3 }', place);
    expect(examples.epsilon).toBeCloseTo(said(41), 6);
    // The remaining budget lasts for the rest of the run.
    for (let step = 41; step < STEPS; step++) expect(await examples.draw(step)).not.toBeNull();
    expect(examples.epsilon).toBeLessThanOrEqual(3);
  });

  it('makes the budget last when a late round is lost and trained again', async () => {
    const { examples } = await opened('{ epsilon: 3 }');
    for (let step = 0; step < 140; step++) await examples.draw(step);
    for (let step = 130; step < STEPS; step++) expect(await examples.draw(step)).not.toBeNull();
    expect(examples.epsilon).toBeGreaterThan(2.9);
    expect(examples.epsilon).toBeLessThanOrEqual(3);
  });
});

/** How often a member has a lower loss than another example: 0.5 is a guess (Yeom et al., arXiv 1709.01604, adversary 2). */
async function attack(trainer: Trainer): Promise<number> {
  const losses = async (examples: ExampleReader): Promise<readonly number[]> => {
    const each: number[] = [];
    for (let i = 0; i < EXAMPLES; i++) each.push((await trainer.evaluate([examples.read([i], BATCH)])).lossSum);
    return each;
  };
  const [own, others] = [await losses(members), await losses(points(2))];
  return (
    own.flatMap((a) => others.map((b) => (a < b ? 1 : 0) as number)).reduce((sum, x) => sum + x, 0) / EXAMPLES ** 2
  );
}

const training = {
  runtime: nodeRuntime(),
  model,
  optimizer: { kind: 'adamw', rate: 0.01, betas: [0.9, 0.95], epsilon: 1e-8, weightDecay: 0 },
  schedule: { shape: 'constant', warmUpSteps: 1, totalSteps: STEPS, finalShare: 1 },
  batchSize: BATCH,
  clipNorm: 1,
  threads: 1,
} as const;

describe('membership inference', () => {
  const fresh = initializeParameters(parametersOf(model), 1);

  it('succeeds against a model that memorized its data', async () => {
    const trainer = await Trainer.create(training, fresh);
    for (let step = 0; step < STEPS; step++) {
      const rows = Array.from({ length: BATCH }, (_, i) => (step * BATCH + i) % EXAMPLES);
      await trainer.step(members.read(rows, BATCH));
    }
    expect(await attack(trainer)).toBeGreaterThan(0.9);
    await trainer.release();
  });

  it('is close to chance with a small ε', async () => {
    const { examples } = await opened('{ epsilon: 1 }');
    const trainer = await Trainer.create({ ...training, privacy: examples.gradients }, fresh);
    for (let step = 0; step < STEPS; step++) await trainer.step(...(await examples.draw(step))!);
    const share = await attack(trainer);
    expect(share).toBeGreaterThan(0.4);
    expect(share).toBeLessThan(0.6);
    await trainer.release();
  });
});
