import { Tensor } from 'onnxruntime-common';
import { floatsOf, type Runtime, type Session } from '../engine/session.ts';
import { type ExampleConfig, inputShapeOf, parametersOf } from '../models/model.ts';
import { elementsOf, type ParameterArrays } from '../tensor/parameters.ts';
import { outputsGraph } from '../training/training-graph.ts';

const MAX_BATCH = 256;
/** Maximum input values per batch. A CNN's activations are many times larger. */
const MAX_BATCH_VALUES = 2 ** 18;

/** Computes a model's logits or outputs for examples that are encoded as in training. */
export interface ExamplePredictor {
  /** Examples per forward pass. */
  readonly batch: number;
  readonly inputSize: number;
  /** @param inputs [count, inputSize] */
  run(inputs: Float32Array | Float64Array): Promise<Float32Array[]>;
  release(): Promise<void>;
}

/** Inference for table and image models, with the same graph that `export --format onnx` writes. */
export class Predictor implements ExamplePredictor {
  readonly batch: number;
  readonly inputSize: number;
  readonly #model: ExampleConfig;
  readonly #session: Session;
  readonly #weights: Readonly<Record<string, Tensor>>;

  private constructor(model: ExampleConfig, batch: number, session: Session, weights: Record<string, Tensor>) {
    this.batch = batch;
    this.inputSize = inputSizeOf(model);
    this.#model = model;
    this.#session = session;
    this.#weights = weights;
  }

  static async create(
    model: ExampleConfig,
    parameters: ParameterArrays,
    runtime: Runtime,
    threads: number,
    maxBatch = MAX_BATCH,
  ): Promise<Predictor> {
    const batch = Math.max(1, Math.min(maxBatch, Math.floor(MAX_BATCH_VALUES / inputSizeOf(model))));
    const weights = Object.fromEntries(
      parametersOf(model).map(({ name, shape }) => [name, new Tensor('float32', parameters.get(name)!, shape)]),
    );
    const session = await runtime.compile(outputsGraph(model, batch), 'predict', { threads });
    return new Predictor(model, batch, session, weights);
  }

  /** Maps `inputs` [count, inputSize], standardized as in training, to each example's logits or outputs. */
  async run(inputs: Float32Array | Float64Array): Promise<Float32Array[]> {
    const count = inputs.length / this.inputSize;
    const width = this.#model.outputs;
    const rows: Float32Array[] = [];
    for (let first = 0; first < count; first += this.batch) {
      const padded = new Float32Array(this.batch * this.inputSize);
      padded.set(inputs.subarray(first * this.inputSize, (first + this.batch) * this.inputSize));
      const input = new Tensor('float32', padded, inputShapeOf(this.#model, this.batch));
      const outputs = floatsOf((await this.#session.run({ ...this.#weights, input })).outputs!).slice();
      for (let i = 0; i < Math.min(this.batch, count - first); i++)
        rows.push(outputs.subarray(i * width, (i + 1) * width));
    }
    return rows;
  }

  release(): Promise<void> {
    return this.#session.release();
  }
}

const inputSizeOf = (model: ExampleConfig): number => elementsOf({ shape: inputShapeOf(model, 1) });

export function softmax(logits: Float32Array): number[] {
  const max = logits.reduce((a, b) => Math.max(a, b));
  const weights = Array.from(logits, (logit) => Math.exp(logit - max));
  const sum = weights.reduce((a, b) => a + b);
  return weights.map((weight) => weight / sum);
}

export const sigmoid = (logits: Float32Array): number[] => Array.from(logits, (logit) => 1 / (1 + Math.exp(-logit)));
