/**
 * The embedded engine's training loop. `Trainer.step` and the methods below it are one training step, in order.
 *
 * - `passes.ts`, `record-engine.ts`: turn batches into runs of the compiled graphs
 * - `parameter-store.ts`: holds the parameters, gradients and optimizer state, and applies the optimizer
 * - `loss-scaler.ts`: float16 loss scaling, and the limit on skipped steps
 * - `global-parameters.ts`: the merged parameters, which validation measures
 */
import type { Batch } from '../../data/batches.ts';
import type { Floats } from '../../util/floats.ts';
import { type Feeds, fetchFloats, floatsOf, scalarTensor } from '../engine/session.ts';
import { isLanguage, loraOf, parametersOf } from '../models/model.ts';
import { isQuantized, quantizedFeeds } from '../models/quantization.ts';
import { countParameters, type ParameterArrays, type ParameterSpec, trainable } from '../tensor/parameters.ts';
import { sourcesOf } from '../tensor/tensor-source.ts';
import { skipsPadding } from './fit-step.ts';
import { GlobalParameters } from './global-parameters.ts';
import { LossScaler } from './loss-scaler.ts';
import { ParameterStore, storeMemoryNeed } from './parameter-store.ts';
import { type FixedPasses, fixedPasses } from './passes.ts';
import { RecordEngine } from './record-engine.ts';
import { scheduleFactor } from './schedule.ts';
import { StepInterrupted } from './step-interrupted.ts';
import { gather, type Recording, type StepRecord, sampleGradient } from './step-record.ts';
import type {
  Evaluation,
  KeptParameters,
  NoisyGradients,
  StepResult,
  TrainerOptions,
  TrainerState,
} from './trainer-types.ts';

export { batchFeeds, type Objective } from './passes.ts';
export type {
  Evaluation,
  KeptParameters,
  NoisyGradients,
  StepResult,
  TrainerOptions,
  TrainerState,
} from './trainer-types.ts';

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
  readonly #scaler: LossScaler;
  readonly #global: GlobalParameters;
  #step = 0;
  #scheduleLead = 0;
  #rateFactor = 1;
  /** Optimizer updates so far. Unlike `#step`, it does not count skipped steps. */
  #age = 0;
  #seed: number;
  #isInterrupted = false;
  #tail: Promise<unknown> = Promise.resolve();

  private constructor(options: TrainerOptions, passes: FixedPasses | RecordEngine, base: Feeds, store: ParameterStore) {
    this.#options = options;
    this.#passes = passes;
    this.#base = base;
    this.#store = store;
    this.specs = trainable(parametersOf(options.model));
    this.#scaler = new LossScaler(options.precision);
    this.#global = new GlobalParameters(this.specs, store);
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
    const quantizing = options.quantize?.();
    // A failure surfaces below, unless compiling fails first.
    quantizing?.catch(() => {});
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
    const base = quantizedFeeds(specs, parameters, quantization, await quantizing);
    const floats = specs.filter((spec) => !isQuantized(spec, quantization));
    const store = await ParameterStore.create(runtime, threads, options.optimizer, floats, parameters);
    return new Trainer(options, passes, base, store);
  }

  /**
   * Takes one optimizer step on `microBatches` batches. A step with a non-finite gradient is skipped, unless a lower
   * loss scale avoids that.
   *
   * @throws HelioError HELIO-2002 after too many consecutive skipped steps
   */
  step(...batches: readonly Batch[]): Promise<StepResult> {
    const { privacy, recording } = this.#options;
    return this.#serialized(async () => {
      this.#global.invalidateLocal();
      this.#global.invalidateStaged();
      if (privacy !== undefined) return this.#noisyStep(batches, privacy);
      const measured = await this.#differentiate(batches);
      const record = recording && { record: await this.#record(recording) };
      return { ...(await this.#optimizerStep(measured, this.#clipFactor(measured.gradNorm))), ...record };
    });
  }

  /** Repeats the passes while the scaled gradient overflows. Skipping the step would drop its records. */
  async #differentiate(batches: readonly Batch[]): Promise<Omit<StepResult, 'skipped'>> {
    const tokens = batches.reduce((sum, batch) => sum + batch.count, 0);
    const before = this.#scaler.save();
    for (;;) {
      const { scale } = this.#scaler;
      const { lossSum, squares } = await this.#accumulate(batches, scale / Math.max(1, tokens));
      if (!Number.isFinite(squares)) {
        if (Number.isFinite(lossSum) && this.#scaler.lower()) continue;
        // The scale was not the cause, and a low one would make later gradients underflow.
        this.#scaler.load(before);
      }
      return { loss: lossSum / Math.max(1, tokens), gradNorm: Math.sqrt(squares) / scale, tokens };
    }
  }

  /** Records the step whose gradient is in the store. The whole batch counts as one micro-batch. */
  async #record(recording: Recording): Promise<StepRecord> {
    const { precision = 'float32', quantization = 'none' } = this.#options;
    const weights = new Float32Array(countParameters(this.specs));
    await this.#store.copyTo(recording.names, weights);
    const scaled = await sampleGradient(recording, this.specs, (name) => this.#store.gradientOf(name));
    return {
      numerics: { engine: 'embedded', precision, base: quantization },
      weights,
      weightSample: gather(weights, recording.weightIndices),
      microBatches: [{ rows: [], gradient: scaled.map((value) => value / this.#scaler.scale) }],
    };
  }

  /**
   * Makes the step in progress, and any later one, throw `StepInterrupted` before its update. The state can still be
   * saved. A DP-SGD step is completed, because its examples are already charged to the privacy budget.
   */
  interrupt(): void {
    this.#isInterrupted = this.#options.privacy === undefined;
  }

  /** Forward and backward pass: sums the gradients in the store. Returns the summed loss and the squared gradient norm. */
  async #accumulate(
    batches: readonly Batch[],
    lossWeight: number,
  ): Promise<{ readonly lossSum: number; readonly squares: number }> {
    const store = this.#store;
    const { accumulates } = this.#passes;
    if (accumulates) store.clearGradients();
    let [lossSum, squares] = [0, 0];
    for await (const { session, feeds } of this.#passes.training(batches, this.#seed, this.#step)) {
      if (this.#isInterrupted) throw new StepInterrupted();
      const inputs = { ...this.#base, ...store.feeds, ...(accumulates ? store.sums : {}), ...feeds };
      const results = await session.run({ ...inputs, lossWeight: scalarTensor(lossWeight) }, store.gradients);
      store.replaceGradients(results);
      lossSum += (await fetchFloats(results.lossSum!))[0]!;
      squares = (await fetchFloats(results.squares!))[0]!;
    }
    return { lossSum, squares };
  }

  /** The factor that unscales the gradients and clips them to the global norm, as `clip_grad_norm_` does. */
  #clipFactor(gradNorm: number): number {
    return Math.min(1, this.#options.clipNorm / (gradNorm + 1e-6)) / this.#scaler.scale;
  }

  /** Updates the parameters with the stored gradients times `gradientFactor`, unless they are not finite. */
  async #optimizerStep(
    { loss, gradNorm, tokens }: Omit<StepResult, 'skipped'>,
    gradientFactor: number,
  ): Promise<StepResult> {
    this.#step++;
    if (!Number.isFinite(loss) || !Number.isFinite(gradNorm)) {
      this.#scaler.recordSkippedStep(this.#step, loss, gradNorm);
      return { loss, gradNorm, tokens: 0, skipped: true };
    }
    const learningRateFactor = scheduleFactor(this.#options.schedule, this.#step + this.#scheduleLead);
    this.#age++;
    await this.#store.update(this.#rateFactor * learningRateFactor, gradientFactor, this.#age);
    this.#scaler.recordGoodStep();
    return { loss, gradNorm, tokens, skipped: false };
  }

  /** A DP-SGD step. It reports neither the loss nor the actual batch size, because the noise does not protect them. */
  async #noisyStep(batches: readonly Batch[], { expected, addNoise }: NoisyGradients): Promise<StepResult> {
    // The gradient graph clips each example.
    await this.#accumulate(batches, 1);
    let squares = 0;
    await this.#store.changeGradients((gradient) => {
      addNoise(gradient);
      // An indexed loop: an iterator here would double the step time.
      for (let i = 0; i < gradient.length; i++) squares += gradient[i]! ** 2;
    });
    const { model } = this.#options;
    const tokens = isLanguage(model) ? expected * model.contextLength : expected;
    return this.#optimizerStep({ loss: 0, gradNorm: Math.sqrt(squares) / expected, tokens }, 1 / expected);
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
      this.#global.invalidateStaged();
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
      this.#global.invalidateLocal();
      return this.#optimizerStep({ loss, gradNorm, tokens }, this.#clipFactor(gradNorm));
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
    return this.#serialized(() => this.#global.write(parameters, kept));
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
          const results = await session.run({ ...this.#base, ...this.#store.feeds, ...this.#global.feeds(), ...feeds });
          lossSum += (await fetchFloats(results.lossSum!))[0]!;
          if (results.correct === undefined) continue;
          classifier = true;
          correct += (await fetchFloats(results.correct))[0]!;
        }
      }
      if (classifier) return { lossSum, tokens, correct };
      const { model, quantization } = this.#options;
      const format = quantization === 'int8' ? 'rotated-int8' : 'none';
      return { lossSum, tokens, ...(loraOf(model) && { base: { format } }) };
    });
  }

  /** The trainable parameters that {@link evaluate} uses. They may be views: use them before the next step. */
  measured(): Promise<ParameterArrays> {
    return this.#serialized(async () => {
      const own = await this.#store.parameters();
      const global = Object.entries(this.#global.feeds()).map(([name, tensor]) => [name, floatsOf(tensor)] as const);
      return new Map([...own, ...global]);
    });
  }

  /** Position in the schedule and the data: steps taken or skipped. */
  get steps(): number {
    return this.#step;
  }

  /** Shifts the learning rate schedule of the next steps, which may be by a fraction of a step, and scales it. */
  setScheduleLead(steps: number, rateFactor = 1): void {
    this.#scheduleLead = steps;
    this.#rateFactor = rateFactor;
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

  /** The current state. In CPU memory the arrays are views: use them before the next step. */
  save(): Promise<TrainerState> {
    return this.#serialized(async () => ({
      step: this.#step,
      age: this.#age,
      ...this.#scaler.save(),
      parameters: await this.#store.parameters(),
      moments: await this.#store.moments(),
    }));
  }

  /** Restores a state from {@link save}. Its parameters may be omitted. The global parameters are unchanged. */
  load(state: TrainerState): Promise<void> {
    return this.#serialized(async () => {
      this.#step = state.step;
      this.#age = state.age;
      this.#scaler.load(state);
      this.#global.invalidateLocal();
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

  #objective(): FixedPasses {
    if (this.#passes instanceof RecordEngine) throw new TypeError('the trainer has no objective');
    return this.#passes;
  }

  #serialized<T>(work: () => Promise<T>): Promise<T> {
    const mine = this.#tail.then(work);
    this.#tail = mine.catch(() => {});
    return mine;
  }
}
