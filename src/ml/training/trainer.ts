import type { Batch } from '../../data/batches.ts';
import { HelioError } from '../../util/errors.ts';
import type { Floats } from '../../util/floats.ts';
import type { FloatType } from '../engine/ir/ir.ts';
import {
  type Feeds,
  fetchFloats,
  floatsOf,
  floatTensor,
  type Runtime,
  scalarTensor,
  type Tensor,
} from '../engine/session.ts';
import { isLanguage, type ModelConfig, parametersOf } from '../models/model.ts';
import { isQuantized, type Quantization, quantizedFeeds } from '../models/quantization.ts';
import { type ParameterArrays, type ParameterSpec, trainable } from '../tensor/parameters.ts';
import { LazyArrays, sourceOf, sourcesOf, type TensorSource } from '../tensor/tensor-source.ts';
import { skipsPadding } from './fit-step.ts';
import type { InnerOptimizer } from './optimizer.ts';
import { ParameterStore, storeMemoryNeed } from './parameter-store.ts';
import { type FixedPasses, fixedPasses, type Objective } from './passes.ts';
import { RecordEngine } from './record-engine.ts';
import { type Schedule, scheduleFactor } from './schedule.ts';

export { batchFeeds, type Objective } from './passes.ts';

export interface TrainerOptions {
  readonly runtime: Runtime;
  readonly model: ModelConfig;
  readonly optimizer: InnerOptimizer;
  readonly schedule: Schedule;
  /** Rows of one micro-batch. A batch with a multiple of this is split. */
  readonly batchSize: number;
  readonly clipNorm: number;
  readonly threads: number;
  /** Micro-batches per {@link Trainer.step}, for gradient accumulation. Default 1. */
  readonly microBatches?: number;
  /** Default float32. Float16 uses dynamic loss scaling (arXiv 1710.03740). */
  readonly precision?: FloatType;
  /** Activation checkpointing. Default false. */
  readonly recompute?: boolean;
  /** Storage of frozen weights. `int8` needs a CPU runtime. Default none. */
  readonly quantization?: Quantization;
  /** Whether each row is one record, followed by padding that need not be computed. Default false. */
  readonly records?: boolean;
  /** With `records`: the memory for activations, if known. */
  readonly freeBytes?: number;
  readonly dropout?: number;
  readonly labelSmoothing?: number;
  /** Seed of dropout masks. */
  readonly seed?: number;
  /** File prefix for ONNX Runtime's profile of the gradient graph. */
  readonly profile?: string;
  /** Enables DP-SGD: per-example clipping and noise. */
  readonly privacy?: NoisyGradients;
  /** Replaces cross-entropy. Use `forward`, `backward` and `update` instead of `step` and `evaluate`. */
  readonly objective?: Objective;
}

/** DP-SGD (Abadi et al., arXiv 1607.00133, algorithm 1). */
export interface NoisyGradients {
  /** C: the per-example clipping norm. */
  readonly clip: number;
  /** Rows per physical batch. A step uses as many batches as its Poisson sample needs. */
  readonly rows: number;
  /** Expected examples per step. The noisy sum is divided by this, because the actual count is private. */
  readonly expected: number;
  /** Adds noise to one summed gradient tensor, in place. */
  addNoise(gradient: Float32Array): void;
}

export interface StepResult {
  /** Mean loss before the update: nats per token or example, or squared error for a regression. */
  readonly loss: number;
  /** Global gradient norm before clipping. */
  readonly gradNorm: number;
  /** Tokens or examples that contributed to the loss; 0 in a skipped step. */
  readonly tokens: number;
  /** The gradient was not finite, so parameters and optimizer state are unchanged. */
  readonly skipped: boolean;
}

export interface Evaluation {
  readonly lossSum: number;
  /** Tokens or examples that contributed to the loss. */
  readonly tokens: number;
  /** Number of correct predictions, for a classifier. */
  readonly correct?: number;
}

/** Local state kept when global parameters arrive: a fraction α of the local ones, or the change since `from`. */
export type KeptParameters =
  | { readonly kind: 'share'; readonly share: number }
  | { readonly kind: 'moved'; readonly from: ParameterArrays };

/** Everything needed to resume training exactly. */
export interface TrainerState {
  /** Position in the learning-rate schedule and the data. */
  readonly step: number;
  /** Optimizer updates so far, for bias correction. */
  readonly age: number;
  /** The float16 loss scale, a power of two, and the successful steps since the last overflow. */
  readonly lossScale: number;
  readonly goodSteps: number;
  readonly parameters: ParameterArrays;
  /** Optimizer state by `parameter:moment`. */
  readonly moments: ParameterArrays;
}

/** Consecutive non-finite steps after which training counts as diverged. */
const MAX_SKIPPED = 10;
const FIRST_LOSS_SCALE = 2 ** 15;
const MAX_LOSS_SCALE = 2 ** 24;
/** Successful steps after which the loss scale doubles. */
const GROWTH_STEPS = 200;

/**
 * Trains one model on one machine. A step runs the loss and gradient graph, clips by the global norm, and updates the
 * parameters in place. Calls are serialized, so reads and writes happen at step boundaries.
 */
export class Trainer {
  readonly specs: readonly ParameterSpec[];
  readonly #options: TrainerOptions;
  readonly #passes: FixedPasses | RecordEngine;
  /** The inputs of the quantized parameters. */
  readonly #base: Feeds;
  readonly #store: ParameterStore;
  #step = 0;
  #age = 0;
  #lossScale: number;
  #goodSteps = 0;
  #skippedInARow = 0;
  #seed: number;
  #tail: Promise<unknown> = Promise.resolve();
  /** The latest global parameters, which `evaluate` uses. Empty until the first `write`. */
  readonly #global = new Map<string, Tensor | TensorSource>();
  /** Names of the local parameters that still equal the global ones. */
  readonly #atGlobal = new Set<string>();
  /** Lazy global parameters that an evaluation has loaded; valid until the next step. */
  readonly #staged = new Map<string, Tensor>();

  private constructor(options: TrainerOptions, passes: FixedPasses | RecordEngine, base: Feeds, store: ParameterStore) {
    this.#options = options;
    this.#passes = passes;
    this.#base = base;
    this.#store = store;
    this.specs = trainable(parametersOf(options.model));
    this.#lossScale = options.precision === 'float16' ? FIRST_LOSS_SCALE : 1;
    this.#seed = options.seed ?? 0;
  }

  /**
   * @param parameters all parameters of the model; the trainable ones are copied
   * @throws HelioError HELIO-2001 if the runtime rejects a graph, HELIO-2003 if the model cannot fit in memory
   */
  static async create(options: TrainerOptions, parameters: ParameterArrays): Promise<Trainer> {
    const { runtime, model, batchSize, threads, microBatches = 1 } = options;
    const { privacy, objective, quantization = 'none' } = options;
    const specs = parametersOf(model);
    runtime.requireMemory?.(storeMemoryNeed(options.optimizer, specs, quantization));
    const passOptions = {
      ...options,
      batchSize: privacy?.rows ?? batchSize,
      clipExamples: privacy?.clip,
      accumulate: microBatches > 1 || privacy !== undefined,
    };
    const passes =
      objective === undefined && skipsPadding(options)
        ? await new RecordEngine(passOptions).prepare()
        : await fixedPasses(passOptions, batchSize, objective);
    const base = quantizedFeeds(specs, parameters, quantization);
    const floats = specs.filter((spec) => !isQuantized(spec, quantization));
    const store = await ParameterStore.create(runtime, threads, options.optimizer, floats, parameters);
    return new Trainer(options, passes, base, store);
  }

  /** Position in the schedule and the data: steps taken or skipped. */
  get steps(): number {
    return this.#step;
  }

  /** Sets the position in the schedule and the data. */
  moveTo(step: number): void {
    this.#step = step;
  }

  /** Sets the dropout seed, for example to replay another island's steps. */
  reseed(seed: number): void {
    this.#seed = seed;
  }

  /** Advances the position in the schedule and the data to `step`. Never moves back. */
  skipTo(step: number): void {
    this.#step = Math.max(this.#step, step);
  }

  /**
   * Takes one optimizer step on `microBatches` batches. A step with a non-finite gradient is skipped.
   *
   * @throws HelioError HELIO-2002 after too many consecutive skipped steps
   */
  step(...batches: readonly Batch[]): Promise<StepResult> {
    const { privacy } = this.#options;
    return this.#serialized(async () => {
      this.#atGlobal.clear();
      this.#staged.clear();
      if (privacy !== undefined) return this.#noisyStep(batches, privacy);
      const tokens = batches.reduce((sum, batch) => sum + batch.count, 0);
      const { lossSum, squares } = await this.#accumulate(batches, this.#lossScale / Math.max(1, tokens));
      return this.#update(lossSum / Math.max(1, tokens), Math.sqrt(squares) / this.#lossScale, tokens);
    });
  }

  /** Runs the objective's forward graph. `inputs` may include parameters, which replace the local ones. */
  forward(inputs: Feeds): Promise<Feeds> {
    return this.#serialized(() => this.#objective().evaluation.run({ ...this.#base, ...this.#store.feeds, ...inputs }));
  }

  /**
   * Replaces the gradients by the sum of the objective's gradients over the micro-batches.
   *
   * @returns the values of `output` for each micro-batch, and the global gradient norm
   */
  backward(microBatches: Iterable<Feeds>, output: string): Promise<{ outputs: Float32Array[]; gradNorm: number }> {
    return this.#serialized(async () => {
      const store = this.#store;
      this.#staged.clear();
      store.clearGradients();
      const outputs: Float32Array[] = [];
      let squares = 0;
      for (const inputs of microBatches) {
        const feeds = { ...this.#base, ...store.feeds, ...store.sums, ...inputs };
        const results = await this.#objective().gradients.run(feeds, store.gradients);
        store.replaceGradients(results);
        outputs.push(await fetchFloats(results[output]!));
        squares = (await fetchFloats(results.squares!))[0]!;
      }
      return { outputs, gradNorm: Math.sqrt(squares) };
    });
  }

  /** Takes the optimizer step for the gradients of {@link backward}, as {@link step} does. */
  update({ loss, gradNorm, tokens }: Omit<StepResult, 'skipped'>): Promise<StepResult> {
    return this.#serialized(() => {
      this.#atGlobal.clear();
      return this.#update(loss, gradNorm, tokens);
    });
  }

  /**
   * Copies parameters at a step boundary.
   *
   * @param names the tensors to concatenate, in order
   * @param packed output buffer of their total size; required if `names` includes optimizer state
   */
  read(names: readonly string[], packed?: Float32Array): Promise<ParameterArrays> {
    const sizes = new Map(this.specs.map((spec) => [spec.name, spec.shape.reduce((a, b) => a * b, 1)]));
    const target = packed ?? new Float32Array(names.reduce((sum, name) => sum + sizes.get(name)!, 0));
    return this.#serialized(() => this.#store.read(names, target));
  }

  /** Like {@link read}, into an array that may be on disk. */
  copyTo(names: readonly string[], target: Floats): Promise<void> {
    return this.#serialized(() => this.#store.copyTo(names, target));
  }

  /**
   * Applies new global parameters, and any optimizer state among them. The trainer keeps the arrays, so do not modify
   * them. Lazy arrays are read again for an evaluation.
   *
   * @param kept a fraction α of the local parameters (Streaming DiLoCo, section 2.2), or the local progress since a
   * snapshot; default none
   */
  write(parameters: ParameterArrays, kept: KeptParameters = { kind: 'share', share: 0 }): Promise<void> {
    const keptOf = (name: string, shape: readonly number[]) =>
      kept.kind === 'share' ? kept.share : sourceOf(kept.from, name, shape);
    return this.#serialized(async () => {
      for (const { name, shape } of this.specs) {
        if (!parameters.has(name)) continue;
        const source = sourceOf(parameters, name, shape);
        const keep = keptOf(name, shape);
        this.#store.anchor(name, source);
        await this.#store.mix(name, source, keep);
        this.#global.set(name, parameters instanceof LazyArrays ? source : floatTensor(parameters.get(name)!, shape));
        if (keep === 0) this.#atGlobal.add(name);
        else this.#atGlobal.delete(name);
        this.#staged.delete(name);
      }
      await this.#store.mixMoments(parameters, keptOf);
    });
  }

  /** Sets the SCAFFOLD corrections that are added to the clipped gradients. Requires SGD with `corrected`. */
  correct(corrections: ParameterArrays): Promise<void> {
    return this.#serialized(async () => {
      for (const [name, data] of corrections) this.#store.correct(name, data);
    });
  }

  /** Summed loss on held-out batches. Uses the last global parameters, or the local ones before the first `write`. */
  evaluate(batches: Iterable<Batch> | AsyncIterable<Batch>): Promise<Evaluation> {
    return this.#serialized(async () => {
      let [lossSum, tokens, correct] = [0, 0, 0];
      let classifier = false;
      for await (const batch of batches) {
        tokens += batch.count;
        for await (const { session, feeds } of this.#passes.validation(batch)) {
          const results = await session.run({ ...this.#base, ...this.#store.feeds, ...this.#globalFeeds(), ...feeds });
          lossSum += (await fetchFloats(results.lossSum!))[0]!;
          if (results.correct === undefined) continue;
          classifier = true;
          correct += (await fetchFloats(results.correct))[0]!;
        }
      }
      return classifier ? { lossSum, tokens, correct } : { lossSum, tokens };
    });
  }

  /** The trainable parameters that {@link evaluate} uses. They may be views: use them before the next step. */
  measured(): Promise<ParameterArrays> {
    return this.#serialized(async () => {
      const own = await this.#store.parameters();
      const global = Object.entries(this.#globalFeeds()).map(([name, tensor]) => [name, floatsOf(tensor)] as const);
      return new Map([...own, ...global]);
    });
  }

  /** The current state. In CPU memory the arrays are views: use them before the next step. */
  save(): Promise<TrainerState> {
    return this.#serialized(async () => ({
      step: this.#step,
      age: this.#age,
      lossScale: this.#lossScale,
      goodSteps: this.#goodSteps,
      parameters: await this.#store.parameters(),
      moments: await this.#store.moments(),
    }));
  }

  /** Restores a state from {@link save}. Its parameters may be omitted. The global parameters are unchanged. */
  load(state: TrainerState): Promise<void> {
    return this.#serialized(async () => {
      this.#step = state.step;
      this.#age = state.age;
      this.#lossScale = state.lossScale;
      this.#goodSteps = state.goodSteps;
      this.#atGlobal.clear();
      for (const [name, source] of sourcesOf(state.parameters)) this.#store.write(name, source);
      this.#store.loadMoments(state.moments);
    });
  }

  async release(): Promise<void> {
    await this.#serialized(async () => {
      await this.#passes.release();
      await this.#store.release();
    });
  }

  /** The global parameters as inputs, except lazy ones that the local parameters can stand in for. */
  #globalFeeds(): Feeds {
    const feeds: Record<string, Tensor> = {};
    for (const [name, global] of this.#global) {
      if (!('read' in global)) feeds[name] = global;
      else if (!this.#atGlobal.has(name)) {
        feeds[name] = this.#staged.get(name) ?? this.#store.stage(name, global);
        this.#staged.set(name, feeds[name]);
      }
    }
    return feeds;
  }

  async #update(loss: number, gradNorm: number, tokens: number): Promise<StepResult> {
    this.#step++;
    if (!Number.isFinite(loss) || !Number.isFinite(gradNorm)) return this.#skip(loss, gradNorm);
    const clip = Math.min(1, this.#options.clipNorm / (gradNorm + 1e-6));
    const factor = scheduleFactor(this.#options.schedule, this.#step);
    this.#age++;
    await this.#store.update(factor, clip / this.#lossScale, this.#age);
    this.#goodStep();
    return { loss, gradNorm, tokens, skipped: false };
  }

  /** A DP-SGD step. It reports neither the loss nor the actual batch size, because the noise does not protect them. */
  async #noisyStep(batches: readonly Batch[], { expected, addNoise }: NoisyGradients): Promise<StepResult> {
    await this.#accumulate(batches, 1);
    let squares = 0;
    await this.#store.changeGradients((gradient) => {
      addNoise(gradient);
      // An indexed loop: an iterator here would double the step time.
      for (let i = 0; i < gradient.length; i++) squares += gradient[i]! ** 2;
    });
    const gradNorm = Math.sqrt(squares) / expected;
    this.#step++;
    if (!Number.isFinite(gradNorm)) return this.#skip(0, gradNorm);
    this.#age++;
    await this.#store.update(scheduleFactor(this.#options.schedule, this.#step), 1 / expected, this.#age);
    this.#goodStep();
    const { model } = this.#options;
    const tokens = isLanguage(model) ? expected * model.contextLength : expected;
    return { loss: 0, gradNorm, tokens, skipped: false };
  }

  /** Accumulates the micro-batches' gradients in the store. Returns the summed loss and the squared gradient norm. */
  async #accumulate(
    batches: readonly Batch[],
    lossWeight: number,
  ): Promise<{ readonly lossSum: number; readonly squares: number }> {
    const store = this.#store;
    const { accumulates } = this.#passes;
    if (accumulates) store.clearGradients();
    let [lossSum, squares] = [0, 0];
    for await (const { session, feeds } of this.#passes.training(batches, this.#seed, this.#step)) {
      const inputs = { ...this.#base, ...store.feeds, ...(accumulates ? store.sums : {}), ...feeds };
      const results = await session.run({ ...inputs, lossWeight: scalarTensor(lossWeight) }, store.gradients);
      store.replaceGradients(results);
      lossSum += (await fetchFloats(results.lossSum!))[0]!;
      squares = (await fetchFloats(results.squares!))[0]!;
    }
    return { lossSum, squares };
  }

  #objective(): FixedPasses {
    if (this.#passes instanceof RecordEngine) throw new TypeError('the trainer has no objective');
    return this.#passes;
  }

  #skip(loss: number, gradNorm: number): StepResult {
    if (this.#lossScale > 1) {
      // Overflow is expected in float16: halve the loss scale and continue.
      this.#lossScale /= 2;
      this.#goodSteps = 0;
      return { loss, gradNorm, tokens: 0, skipped: true };
    }
    this.#skippedInARow++;
    if (this.#skippedInARow < MAX_SKIPPED) return { loss, gradNorm, tokens: 0, skipped: true };
    throw new HelioError(
      'HELIO-2002',
      `Training diverged: ${MAX_SKIPPED} steps in a row up to step ${this.#step} had a loss or gradient that is not finite (loss ${loss}, gradient norm ${gradNorm}).`,
      'Lower inner.rate (and inner.adamRate), or lengthen inner.warmUpSteps; the parameters are still those from before.',
    );
  }

  #goodStep(): void {
    this.#skippedInARow = 0;
    if (this.#options.precision !== 'float16') return;
    this.#goodSteps++;
    if (this.#goodSteps % GROWTH_STEPS === 0) this.#lossScale = Math.min(MAX_LOSS_SCALE, this.#lossScale * 2);
  }

  #serialized<T>(work: () => Promise<T>): Promise<T> {
    const mine = this.#tail.then(work);
    this.#tail = mine.catch(() => {});
    return mine;
  }
}
