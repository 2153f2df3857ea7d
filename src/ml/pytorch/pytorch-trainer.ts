import type { Batch } from '../../data/batches.ts';
import { HelioError } from '../../util/errors.ts';
import type { Say } from '../../util/notices.ts';
import { parametersOf } from '../models/model.ts';
import { elementsOf, type ParameterArrays, trainable } from '../tensor/parameters.ts';
import { LazyArrays, type TensorSource } from '../tensor/tensor-source.ts';
import { momentName, momentsOf, ruleOf } from '../training/optimizer.ts';
import { StepInterrupted } from '../training/step-interrupted.ts';
import type {
  Evaluation,
  KeptParameters,
  NoisyGradients,
  StepResult,
  TrainerOptions,
  TrainerState,
} from '../training/trainer.ts';
import type { HostBuffers, TrainingEngine } from '../training/training-engine.ts';
import { batchFrame } from './batch-frame.ts';
import { EngineChannel } from './engine-channel.ts';
import type { PyTorchChoice } from './engine-choice.ts';
import type { Frame } from './frames.ts';
import { hostBuffersOf } from './host-buffers.ts';
import { newWeightsBuffer, readStepRecord } from './recorded-step.ts';
import { requestOutputs, requestsOf, sendTensors, sourcesIn } from './tensor-transfer.ts';

export interface PyTorchTrainerOptions
  extends Pick<TrainerOptions, 'model' | 'optimizer' | 'threads' | 'seed' | 'recording'> {
  /** The resolved run file, from which Python builds the same model and optimizer. */
  readonly job: object;
  /** The tokenizer's vocabulary size, or the shape of an example and the number of outputs. */
  readonly data: { readonly vocabulary: number } | { readonly example: readonly number[]; readonly outputs: number };
  /** Enables DP-SGD, for a pretrained classifier. */
  readonly privacy?: TrainerOptions['privacy'] | undefined;
  /** Safetensors file with the frozen weights, if the model has any. */
  readonly baseFile?: string | undefined;
  /** Forbids Python to choose a lower precision than the run's. */
  readonly exact?: boolean | undefined;
  /** Computes in float32 on the base of `model.quantization`. On a CPU, a large base is read layer by layer. */
  readonly verifies?: boolean | undefined;
  /** Receives what Python decides by itself, such as a smaller micro-batch after running out of memory. */
  readonly say?: Say | undefined;
  /** Polled while the model loads. If true, Python is ended, and `create` throws `StepInterrupted`. */
  readonly mustYield?: (() => boolean) | undefined;
}

/** The hardware that the Python process found, and the settings that it chose. */
export interface PyTorchFacts {
  readonly torchVersion: string;
  readonly deviceName: string;
  /** Memory of one device; null for the CPU, or if unknown. */
  readonly deviceMemoryBytes: number | null;
  /** `float32`, `tf32`, `bfloat16` or `float16`. */
  readonly precision: string;
}

/**
 * The training engine that runs PyTorch in child processes; `Trainer` documents the methods. Python holds the
 * parameters and the optimizer state (python/src/heliotrope/engine/), and this side sends batches and tensors.
 */
export class PyTorchTrainer implements TrainingEngine {
  readonly facts: PyTorchFacts;
  readonly buffers: HostBuffers;
  readonly queuesSteps: boolean;
  readonly #privacy: TrainerOptions['privacy'];
  readonly #channel: EngineChannel;
  readonly #recording: TrainerOptions['recording'];
  readonly #parameters: ReadonlyMap<string, readonly number[]>;
  readonly #moments: ReadonlyMap<string, readonly number[]>;
  /** The latest global parameters, which `evaluate` uses. */
  readonly #global = new Map<string, TensorSource>();
  /** Parameters whose local value may differ from the global one. */
  readonly #moved = new Set<string>();
  /** Undefined once the user knows of 8-bit products. */
  #sayProducts: Say | undefined;
  #step = 0;
  #scheduleLead = 0;
  #rateFactor = 1;
  #seed: number;
  #tail: Promise<unknown> = Promise.resolve();
  /** The end of the last request other than a step. Steps wait only for it, because Python queues them. */
  #beforeSteps: Promise<unknown> = Promise.resolve();

  private constructor(channel: EngineChannel, options: PyTorchTrainerOptions, facts: PyTorchFacts) {
    this.facts = facts;
    this.#channel = channel;
    this.#recording = options.recording;
    this.#privacy = options.privacy;
    this.#sayProducts = options.say;
    this.queuesSteps = options.privacy === undefined;
    this.#seed = options.seed ?? 0;
    ({ parameters: this.#parameters, moments: this.#moments } = stateShapesOf(options));
    const shapes = new Map([...this.#parameters, ...this.#moments]);
    this.buffers = hostBuffersOf(channel, shapes, (request) => this.#serialized(request));
  }

  /**
   * @param parameters the trainable parameters; others are ignored
   * @throws HelioError HELIO-2003 if Python, PyTorch, the device or memory is lacking, HELIO-2005 if Python crashes,
   * HELIO-4006 if Python cannot build the model
   */
  static async create(
    choice: PyTorchChoice,
    options: PyTorchTrainerOptions,
    parameters: ParameterArrays,
  ): Promise<PyTorchTrainer> {
    const { gpus = 1, device } = choice;
    if (!Number.isInteger(gpus) || gpus < 1 || (gpus > 1 && device.includes(':')))
      throw new HelioError(
        'HELIO-1006',
        `PyTorch cannot train on ${gpus} devices of ${device}.`,
        'Give a device type, such as cuda, and a count of at least 1.',
      );
    const { job, data, baseFile = null, exact = false, threads, seed = 0 } = options;
    const shapes = stateShapesOf(options);
    const tensors = Object.fromEntries([...shapes.parameters, ...shapes.moments]);
    return EngineChannel.start(choice, options.mustYield, async (channel) => {
      if (options.say !== undefined) channel.onNotice = options.say;
      const { header } = await channel.request({
        op: 'create',
        job,
        data,
        baseFile,
        exact,
        verifies: options.verifies,
        recording: options.recording,
        threads,
        seed,
        device,
        tensors,
      });
      const trainer = new PyTorchTrainer(channel, options, header.facts as PyTorchFacts);
      await sendTensors(channel, { op: 'write', isGlobal: true }, sourcesIn(parameters, shapes.parameters));
      return trainer;
    });
  }

  get steps(): number {
    return this.#step;
  }

  setScheduleLead(steps: number, rateFactor = 1): void {
    this.#scheduleLead = steps;
    this.#rateFactor = rateFactor;
  }

  moveTo(step: number): void {
    this.#step = step;
  }

  skipTo(step: number): void {
    this.#step = Math.max(this.#step, step);
  }

  reseed(seed: number): void {
    this.#seed = seed;
  }

  step(...batches: readonly Batch[]): Promise<StepResult> {
    if (this.#privacy !== undefined) return this.#serialized(() => this.#noisyStep(batches, this.#privacy!));
    const schedule = { scheduleLead: this.#scheduleLead, rateFactor: this.#rateFactor };
    const result = this.#beforeSteps.then(async () => {
      if (this.#moved.size < this.#parameters.size) for (const name of this.#parameters.keys()) this.#moved.add(name);
      const buffer = this.#recording && newWeightsBuffer();
      const { header, payload } = await this.#withBatches(
        { op: 'step', step: this.#step++, ...schedule, seed: this.#seed, buffer },
        batches,
      );
      if (header.interrupted === true) {
        this.#step--;
        throw new StepInterrupted();
      }
      if (typeof header.products === 'string') this.#announce(header.products);
      // These numbers may be NaN or infinite, which JSON cannot hold.
      const [loss, gradNorm] = new Float64Array(payload.buffer, 0, 2);
      const skipped = header.skipped === true;
      const tokens = skipped ? 0 : batches.reduce((sum, { count }) => sum + count, 0);
      const result = { loss: loss!, gradNorm: gradNorm!, tokens, skipped };
      if (buffer === undefined) return result;
      const length = this.#recording!.names.reduce((sum, name) => sum + this.#elementsOf(name), 0);
      const samples = new Float32Array(payload.buffer, 16);
      return { ...result, record: readStepRecord(this.#recording!, header, samples, { buffer, length }) };
    });
    // Python answers steps in order.
    this.#tail = result.catch(() => {});
    return result;
  }

  #announce(products: string): void {
    this.#sayProducts?.(
      `training multiplies by the frozen base in ${products}, which is faster on this GPU`,
      'eight-bit-products',
    );
    this.#sayProducts = undefined;
  }

  /** Python clips each example's gradient, and the noise is added here. As in `Trainer`, the loss is not reported. */
  async #noisyStep(batches: readonly Batch[], { clip, expected, addNoise }: NoisyGradients): Promise<StepResult> {
    const step = this.#step;
    let gradient = new Float32Array(
      [...this.#parameters.keys()].reduce((sum, name) => sum + this.#elementsOf(name), 0),
    );
    if (batches.length > 0) {
      const { header, payload } = await this.#withBatches(
        { op: 'clipped_gradient', step, seed: this.#seed, clip },
        batches,
      );
      if (header.interrupted === true) throw new StepInterrupted();
      gradient = new Float32Array(payload.buffer);
    }
    addNoise(gradient);
    let squares = 0;
    for (let i = 0; i < gradient.length; i++) {
      gradient[i]! /= expected;
      squares += gradient[i]! ** 2;
    }
    for (const name of this.#parameters.keys()) this.#moved.add(name);
    await this.#channel.request(
      { op: 'apply_gradient', step, scheduleLead: this.#scheduleLead, rateFactor: this.#rateFactor },
      new Uint8Array(gradient.buffer),
    );
    this.#step++;
    return { loss: 0, gradNorm: Math.sqrt(squares), tokens: expected, skipped: false };
  }

  /** A classifier's outputs with the global parameters, for inputs [examples, …shape]. */
  predict(inputs: Float32Array, shape: readonly number[]): Promise<Float32Array[]> {
    return this.#serialized(() => {
      const differing = new Map([...this.#global].filter(([name]) => this.#moved.has(name)));
      return this.#with(differing, () => requestOutputs(this.#channel, inputs, shape));
    });
  }

  interrupt(): void {
    this.#channel.interrupt();
  }

  /** Sends a feature's request. During it, `replaced` take the place of the local parameters. */
  request(header: Frame['header'], payload: Frame['payload'], replaced: ParameterArrays = new Map()): Promise<Frame> {
    return this.#serialized(async () =>
      this.#with(sourcesIn(replaced, this.#parameters), () => this.#channel.request(header, payload)),
    );
  }

  /** Takes the optimizer step for the gradients that a {@link request} has left in Python. */
  update({ loss, gradNorm, tokens }: Omit<StepResult, 'skipped'>): Promise<StepResult> {
    return this.#serialized(async () => {
      for (const name of this.#parameters.keys()) this.#moved.add(name);
      const numbers = new Uint8Array(Float64Array.of(loss, gradNorm).buffer);
      const { header } = await this.#channel.request({ op: 'update', step: this.#step++ }, numbers);
      const skipped = header.skipped === true;
      return { loss, gradNorm, tokens: skipped ? 0 : tokens, skipped };
    });
  }

  /** Copies tensors into `target`, concatenated in the order of `names`. */
  copyTo(names: readonly string[], target: { set(data: Float32Array, offset: number): void }): Promise<void> {
    return this.#serialized(async () => {
      let offset = 0;
      for (const pieces of requestsOf(names.map((name) => [name, this.#elementsOf(name)]))) {
        const { payload } = await this.#channel.request({ op: 'read', firstRank: true, pieces });
        target.set(new Float32Array(payload.buffer), offset);
        offset += payload.length / 4;
      }
    });
  }

  async read(names: readonly string[], packed?: Float32Array): Promise<ParameterArrays> {
    const target = packed ?? new Float32Array(names.reduce((sum, name) => sum + this.#elementsOf(name), 0));
    await this.copyTo(names, target);
    let end = 0;
    return new Map(
      names.map((name) => {
        const begin = end;
        end += this.#elementsOf(name);
        return [name, target.subarray(begin, end)];
      }),
    );
  }

  write(parameters: ParameterArrays, kept: KeptParameters = { kind: 'share', share: 0 }): Promise<void> {
    return this.#serialized(async () => {
      const shapes = new Map([...this.#parameters, ...this.#moments]);
      const sources = sourcesIn(parameters, shapes);
      if (kept.kind === 'share')
        await sendTensors(this.#channel, { op: 'write', isGlobal: true, share: kept.share }, sources);
      else
        await sendTensors(
          this.#channel,
          { op: 'write', isGlobal: true, moved: true },
          sources,
          sourcesIn(kept.from, shapes),
        );
      for (const [name, source] of sources) {
        if (!this.#parameters.has(name)) continue;
        this.#global.set(name, source);
        if (kept.kind === 'share' && kept.share === 0) this.#moved.delete(name);
        else this.#moved.add(name);
      }
    });
  }

  correct(corrections: ParameterArrays): Promise<void> {
    return this.#serialized(() =>
      sendTensors(this.#channel, { op: 'correct' }, sourcesIn(corrections, this.#parameters)),
    );
  }

  evaluate(batches: Iterable<Batch> | AsyncIterable<Batch>): Promise<Evaluation> {
    return this.#serialized(async () => {
      const differing = new Map([...this.#global].filter(([name]) => this.#moved.has(name)));
      return this.#with(differing, async () => {
        let [lossSum, tokens] = [0, 0];
        let correct: number | undefined;
        let base: Evaluation['base'] | null;
        for await (const batch of batches) {
          const { header, payload } = await this.#withBatches({ op: 'evaluate' }, [batch]);
          lossSum += new Float64Array(payload.buffer)[0]!;
          tokens += batch.pairs ?? batch.count;
          if (typeof header.correct === 'number') correct = (correct ?? 0) + header.correct;
          base = header.base as typeof base;
        }
        return { lossSum, tokens, ...(correct !== undefined && { correct }), ...(base && { base }) };
      });
    });
  }

  measured(): Promise<ParameterArrays> {
    return this.#serialized(async () => new LazyArrays(new Map([...this.#live(this.#parameters), ...this.#global])));
  }

  /** The trainer's state. Its arrays are read from Python on demand: use them before the next call. */
  save(): Promise<TrainerState> {
    return this.#serialized(async () => {
      const { header } = await this.#channel.request({ op: 'counters', firstRank: true });
      return {
        ...(header.counters as Pick<TrainerState, 'age' | 'lossScale' | 'goodSteps'>),
        step: this.#step,
        parameters: new LazyArrays(this.#live(this.#parameters)),
        moments: new LazyArrays(this.#live(this.#moments)),
      };
    });
  }

  load({ parameters, moments, step, age, lossScale, goodSteps }: TrainerState): Promise<void> {
    return this.#serialized(async () => {
      this.#step = step;
      await this.#channel.request({ op: 'counters', set: { step, age, lossScale, goodSteps } });
      const own = sourcesIn(parameters, this.#parameters);
      for (const name of own.keys()) this.#moved.add(name);
      await sendTensors(this.#channel, { op: 'write' }, new Map([...own, ...sourcesIn(moments, this.#moments)]));
    });
  }

  /** Ends Python without waiting for a step in progress. */
  release(): Promise<void> {
    return this.#channel.close();
  }

  /** Runs `work` with other values of some parameters. Python keeps the local ones in their gradient buffers. */
  async #with<T>(replaced: ReadonlyMap<string, TensorSource>, work: () => Promise<T>): Promise<T> {
    await this.#channel.request({ op: 'stash', names: [...replaced.keys()] });
    try {
      await sendTensors(this.#channel, { op: 'write' }, replaced);
      return await work();
    } finally {
      await this.#channel.request({ op: 'unstash' });
    }
  }

  #withBatches(header: Frame['header'], batches: readonly Batch[]): Promise<Frame> {
    const frame = batchFrame(batches);
    return this.#channel.request({ ...header, ...frame.header }, frame.payload);
  }

  /** Sources that read Python's current values. */
  #live(shapes: ReadonlyMap<string, readonly number[]>): Map<string, TensorSource> {
    const read = (name: string, begin: number, end: number): Float32Array =>
      new Float32Array(
        this.#channel.requestSync({ op: 'read', firstRank: true, pieces: [[name, begin, end]] }).payload.buffer,
      );
    return new Map([...shapes].map(([name, shape]) => [name, { shape, read: (begin, end) => read(name, begin, end) }]));
  }

  #elementsOf(name: string): number {
    return elementsOf({ shape: this.#parameters.get(name) ?? this.#moments.get(name)! });
  }

  #serialized<T>(work: () => Promise<T>): Promise<T> {
    const mine = this.#tail.then(work);
    this.#tail = mine.catch(() => {});
    this.#beforeSteps = this.#tail;
    return mine;
  }
}

/** Shapes of the trainable parameters and of the optimizer state, by their names in a checkpoint. */
export function stateShapesOf({
  model,
  optimizer,
}: Pick<TrainerOptions, 'model' | 'optimizer'>): Record<
  'parameters' | 'moments',
  ReadonlyMap<string, readonly number[]>
> {
  const specs = trainable(parametersOf(model));
  const moments = specs.flatMap((spec) =>
    momentsOf(optimizer, ruleOf(optimizer, spec)).map((moment) => [momentName(spec.name, moment), spec.shape] as const),
  );
  return { parameters: new Map(specs.map(({ name, shape }) => [name, shape])), moments: new Map(moments) };
}
