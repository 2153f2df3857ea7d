import path from 'node:path';
import { Aggregation } from '../../../src/coordinator/aggregation/aggregation.ts';
import {
  type ExampleSet,
  exampleBatchesOf,
  exampleEvaluationBatches,
  rowsOfSet,
  splitExamples,
} from '../../../src/data/examples.ts';
import { readIdx } from '../../../src/data/images/idx.ts';
import { fragmentsOf } from '../../../src/island/core/layout.ts';
import { nodeRuntime } from '../../../src/ml/engine/node-runtime.ts';
import { parametersOf } from '../../../src/ml/models/model.ts';
import { initializeParameters } from '../../../src/ml/tensor/parameters.ts';
import { Trainer, type TrainerState } from '../../../src/ml/training/trainer.ts';
import { packWhole } from '../../../src/outer/encoded-fragment.ts';
import { pack, unpack } from '../../../src/outer/fragments/fragments.ts';
import type { OuterSettings } from '../../../src/outer/settings.ts';
import { seededRandom, shuffled } from '../../../src/util/random.ts';
import type { Work } from './rounds.ts';

/** Real training of many clients, each with images of two digits. One trainer runs the clients sequentially. */

const ROOT = path.resolve(import.meta.dirname, '../../..');
const BATCH = 4;
const HELD_OUT = 0.2;
const MODEL = { architecture: 'mlp', inputs: 64, hidden: [64], outputs: 10, task: 'classification' } as const;
const FRAGMENTS = fragmentsOf(MODEL, { fragments: 1, fragmentation: 'balanced' });
const [FRAGMENT] = FRAGMENTS;

export class Learning {
  readonly #set: ExampleSet;
  readonly #trainer: Trainer;
  readonly #fresh: TrainerState;
  readonly #aggregation: Aggregation;
  readonly #rows: readonly Uint32Array[];
  readonly #held: Uint32Array;
  readonly #seed: number;
  readonly #steps: Float64Array;
  /** √(mean loss²) of each client's last round; initially the loss of a uniform prediction. */
  readonly #losses: Float64Array;

  private constructor(
    set: ExampleSet,
    trainer: Trainer,
    fresh: TrainerState,
    clients: number,
    seed: number,
    initial: ReadonlyMap<string, Float32Array>,
    outer: OuterSettings,
  ) {
    this.#set = set;
    this.#trainer = trainer;
    this.#fresh = fresh;
    this.#seed = seed;
    const { training, validation } = splitExamples(set.count, HELD_OUT);
    this.#held = validation;
    this.#rows = shardsOf(set, training, clients, seed);
    this.#steps = new Float64Array(clients);
    this.#losses = new Float64Array(clients).fill(Math.log(set.outputs));
    this.#aggregation = new Aggregation(FRAGMENTS, outer, { parameters: initial });
  }

  static async create(clients: number, seed: number, outer: OuterSettings): Promise<Learning> {
    const read = readIdx(path.join(ROOT, 'data/digits/images.idx.gz'), path.join(ROOT, 'data/digits/labels.idx.gz'));
    const set = { ...read, shape: [MODEL.inputs] };
    const initial = initializeParameters(parametersOf(MODEL), seed);
    const options = {
      runtime: nodeRuntime(),
      model: MODEL,
      optimizer: { kind: 'sgd', rate: 0.05, weightDecay: 0, momentum: 0, nesterov: false },
      schedule: { shape: 'constant', warmUpSteps: 0, totalSteps: 1, finalShare: 1 },
      batchSize: BATCH,
      clipNorm: 10,
      threads: 1,
    } as const;
    const trainer = await Trainer.create(options, initial);
    const { moments, ...rest } = await trainer.save();
    const copied = new Map([...moments].map(([name, data]) => [name, data.slice()]));
    return new Learning(
      set,
      trainer,
      { ...rest, parameters: new Map(), moments: copied },
      clients,
      seed,
      initial,
      outer,
    );
  }

  readonly utility = (client: number): number => this.#rows[client]!.length * this.#losses[client]!;

  /** Trains each client from the global model on its own images, then averages the results weighted by steps. */
  async merge(work: readonly Work[]): Promise<void> {
    const theta = unpack(FRAGMENT!, this.#aggregation.array('parameters', 0));
    const weights: { island: string; weight: number }[] = [];
    for (const { client, epochs } of work) {
      const rows = this.#rows[client]!;
      const steps = Math.round((epochs * rows.length) / BATCH);
      if (steps === 0) continue;
      await this.#trainer.load(this.#fresh);
      await this.#trainer.write(new Map([...theta].map(([name, data]) => [name, data.slice()])));
      const source = exampleBatchesOf(rowsOfSet(this.#set), rows, BATCH, this.#seed + client);
      let squares = 0;
      for (let step = 0; step < steps; step++) {
        const { loss } = await this.#trainer.step(source(this.#steps[client]!++));
        squares += loss * loss;
      }
      this.#losses[client] = Math.sqrt(squares / steps);
      const own = await this.#trainer.read(FRAGMENT!.tensors.map(({ name }) => name));
      const island = `client-${client}`;
      this.#aggregation.contribute(0, island, packWhole(pack(FRAGMENT!, own)));
      weights.push({ island, weight: steps });
    }
    if (weights.length > 0) this.#aggregation.merge(0, weights);
  }

  /** Accuracy of the global model on held-out images. */
  async accuracy(): Promise<number> {
    await this.#trainer.write(new Map(this.#aggregation.state().parameters));
    const batches = exampleEvaluationBatches(rowsOfSet(this.#set), this.#held, BATCH, this.#held.length);
    const { correct, tokens } = await this.#trainer.evaluate(batches);
    return correct! / tokens;
  }

  release(): Promise<void> {
    return this.#trainer.release();
  }
}

/**
 * Non-IID partition: sorts images by label and gives each client two shards (McMahan et al., arXiv 1602.05629, section
 * 3).
 */
function shardsOf({ targets }: ExampleSet, rows: Uint32Array, clients: number, seed: number): readonly Uint32Array[] {
  const byDigit = [...rows].sort((a, b) => Number(targets[a]) - Number(targets[b]) || a - b);
  const pieces = shuffled(2 * clients, seededRandom(seed, 5));
  const piece = (i: number): readonly number[] =>
    byDigit.slice(
      Math.floor((byDigit.length * pieces[i]!) / (2 * clients)),
      Math.floor((byDigit.length * (pieces[i]! + 1)) / (2 * clients)),
    );
  return Array.from({ length: clients }, (_, c) => Uint32Array.from([...piece(2 * c), ...piece(2 * c + 1)]));
}
