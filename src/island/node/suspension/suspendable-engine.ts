import type { Batch } from '../../../data/batches.ts';
import type { ParameterArrays } from '../../../ml/tensor/parameters.ts';
import { LazyArrays, sourceOf, type TensorSource } from '../../../ml/tensor/tensor-source.ts';
import { StepInterrupted } from '../../../ml/training/step-interrupted.ts';
import type { Evaluation, KeptParameters, StepResult, TrainerState } from '../../../ml/training/trainer.ts';
import type { HostBuffers, TrainingEngine } from '../../../ml/training/training-engine.ts';
import type { Floats } from '../../../util/floats.ts';
import { inMemory, isDiskError, onDisk, type StateShapes, StoredEngine } from './stored-engine.ts';
import { SuspendableBuffers } from './suspendable-buffers.ts';

export interface SuspendableOptions {
  readonly shapes: StateShapes;
  /** Where the state is kept while the engine is suspended. */
  readonly folder: string;
  /** Starts an engine with these trainable parameters. Each start plans its memory afresh. */
  readonly start: (parameters: ParameterArrays) => Promise<TrainingEngine>;
  /** Whether the owner needs the device now. It is polled during a step. */
  readonly mustYield: () => boolean;
}

const POLL_MS = 100;

/**
 * A training engine that can end, and so free its device and memory, and later continue exactly where it stopped.
 * Calls must not overlap, except for `release`, a queued step, and those of `buffers`.
 */
export class SuspendableEngine implements TrainingEngine {
  readonly #options: SuspendableOptions;
  #current: TrainingEngine | StoredEngine;
  /** An engine's tensors besides its `TrainerState`. A new engine is given these again. */
  readonly #globals = new Map<string, TensorSource>();
  #corrections: ParameterArrays | undefined;
  #seed: number | undefined;
  readonly #buffers: SuspendableBuffers;
  #suspending: Promise<void> | undefined;

  constructor(first: TrainingEngine | StoredEngine, options: SuspendableOptions) {
    this.#current = first;
    this.#options = options;
    const shapes = new Map([...options.shapes.parameters, ...options.shapes.moments]);
    this.#buffers = new SuspendableBuffers(shapes, () => this.#current);
  }

  /** An engine that has not started yet may have host buffers. */
  get buffers(): HostBuffers | undefined {
    return this.#current instanceof StoredEngine || this.#current.buffers !== undefined ? this.#buffers : undefined;
  }

  get queuesSteps(): boolean {
    return !(this.#current instanceof StoredEngine) && this.#current.queuesSteps === true;
  }

  suspend(): Promise<void> {
    this.#suspending ??= this.#end().finally(() => {
      this.#suspending = undefined;
    });
    return this.#suspending;
  }

  async #end(): Promise<void> {
    const engine = this.#current;
    if (engine instanceof StoredEngine) return;
    const { shapes, folder } = this.#options;
    const store = async (): Promise<void> => {
      this.#current = StoredEngine.of(shapes, await engine.save(), folder);
    };
    await this.#buffers.evacuate(onDisk(folder), store).catch((error: unknown) => {
      if (!isDiskError(error)) throw error;
      return this.#buffers.evacuate(inMemory, store);
    });
    await engine.release();
  }

  /** After a failure or an interruption, the engine stays suspended with its state. */
  async resume(): Promise<TrainingEngine> {
    const stored = this.#current;
    if (!(stored instanceof StoredEngine)) return stored;
    const state = await stored.save();
    const engine = await this.#options.start(state.parameters);
    try {
      await engine.write(new LazyArrays(new Map(this.#globals)));
      await engine.load(state);
      if (this.#corrections !== undefined) await engine.correct(this.#corrections);
      if (this.#seed !== undefined) engine.reseed(this.#seed);
    } catch (error) {
      await engine.release();
      throw error;
    }
    this.#current = engine;
    await stored.release();
    return engine;
  }

  /** @throws StepInterrupted if no step was taken, because the owner needs the device or the engine had to start */
  async step(...batches: readonly Batch[]): Promise<StepResult> {
    if (this.#suspending !== undefined) throw new StepInterrupted();
    const engine = this.#current;
    if (engine instanceof StoredEngine) {
      if (!this.#options.mustYield()) await this.resume();
      // The start must not count as the time of a step, from which rounds are scheduled.
      throw new StepInterrupted();
    }
    let isInterrupted = false;
    const timer = setInterval(() => {
      if (isInterrupted || !this.#options.mustYield()) return;
      isInterrupted = true;
      engine.interrupt?.();
    }, POLL_MS);
    try {
      const result = await engine.step(...batches);
      const weights = result.record?.weights;
      if (weights !== undefined && !(weights instanceof Float32Array))
        this.#buffers.adopt(weights.buffer, weights.length);
      return result;
    } finally {
      clearInterval(timer);
      // An interrupted engine takes no further step.
      if (isInterrupted) await this.suspend();
    }
  }

  /** @throws StepInterrupted if the owner needs the device before the last batch */
  async evaluate(batches: Iterable<Batch> | AsyncIterable<Batch>): Promise<Evaluation> {
    const { mustYield } = this.#options;
    const untilYield = async function* (): AsyncGenerator<Batch> {
      for await (const batch of batches) {
        if (mustYield()) throw new StepInterrupted();
        yield batch;
      }
    };
    if (mustYield()) throw new StepInterrupted();
    return (await this.resume()).evaluate(untilYield());
  }

  async predict(inputs: Float32Array, shape: readonly number[]): Promise<Float32Array[]> {
    if (this.#options.mustYield()) throw new StepInterrupted();
    return (await this.resume()).predict!(inputs, shape);
  }

  async measured(): Promise<ParameterArrays> {
    const engine = this.#current;
    if (!(engine instanceof StoredEngine)) return engine.measured();
    const { parameters } = await engine.save();
    const own = [...this.#options.shapes.parameters].map(
      ([name, shape]) => [name, this.#globals.get(name) ?? sourceOf(parameters, name, shape)] as const,
    );
    return new LazyArrays(new Map(own));
  }

  write(parameters: ParameterArrays, kept?: KeptParameters): Promise<void> {
    for (const [name, shape] of this.#options.shapes.parameters) {
      if (!parameters.has(name)) continue;
      // Only the values are kept, not their place in this engine's buffers.
      const source = sourceOf(parameters, name, shape);
      this.#globals.set(name, { shape, read: (begin, end) => source.read(begin, end) });
    }
    return this.#current.write(parameters, kept);
  }

  async correct(corrections: ParameterArrays): Promise<void> {
    this.#corrections = corrections;
    if (!(this.#current instanceof StoredEngine)) await this.#current.correct(corrections);
  }

  reseed(seed: number): void {
    this.#seed = seed;
    if (!(this.#current instanceof StoredEngine)) this.#current.reseed(seed);
  }

  get steps(): number {
    return this.#current.steps;
  }
  /** A suspended engine takes no step, and the caller sets the lead before each. */
  setScheduleLead(steps: number, rateFactor?: number): void {
    if (!(this.#current instanceof StoredEngine)) this.#current.setScheduleLead?.(steps, rateFactor);
  }
  moveTo(step: number): void {
    this.#current.moveTo(step);
  }
  skipTo(step: number): void {
    this.#current.skipTo(step);
  }
  read(names: readonly string[], packed?: Float32Array): Promise<ParameterArrays> {
    return this.#current.read(names, packed);
  }
  copyTo(names: readonly string[], target: Floats): Promise<void> {
    return this.#current.copyTo(names, target);
  }
  save(): Promise<TrainerState> {
    return this.#current.save();
  }
  load(state: TrainerState): Promise<void> {
    return this.#current.load(state);
  }
  release(): Promise<void> {
    this.#buffers.release();
    return this.#current.release();
  }
}
