/** The options, results and saved state of a `Trainer`. The PyTorch engine uses the same. */
import type { FloatType } from '../engine/ir/ir.ts';
import type { Runtime } from '../engine/session.ts';
import type { ModelConfig } from '../models/model.ts';
import type { BaseStorage, Quantization } from '../models/quantization.ts';
import type { Int8Weights } from '../tensor/int8.ts';
import type { ParameterArrays } from '../tensor/parameters.ts';
import type { InnerOptimizer } from './optimizer.ts';
import type { Objective } from './passes.ts';
import type { Schedule } from './schedule.ts';
import type { Recording, StepRecord } from './step-record.ts';

export interface TrainerOptions {
  readonly runtime: Runtime;
  readonly model: ModelConfig;
  readonly optimizer: InnerOptimizer;
  readonly schedule: Schedule;
  /** Rows of one micro-batch. A batch with a multiple of this is split. */
  readonly batchSize: number;
  readonly clipNorm: number;
  readonly threads: number;
  /** Micro-batches per `Trainer.step`, for gradient accumulation. Default 1. */
  readonly microBatches?: number;
  /** Default float32. Float16 uses dynamic loss scaling (arXiv 1710.03740). */
  readonly precision?: FloatType;
  /** Activation checkpointing. Default false. */
  readonly recompute?: boolean;
  /** Storage of frozen weights. `int8` needs a CPU runtime. Default none. */
  readonly quantization?: Quantization;
  /** Quantizes the frozen weights in other threads, while this one compiles. Default: this thread does, afterwards. */
  readonly quantize?: (() => Promise<ReadonlyMap<string, Int8Weights>>) | undefined;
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
  /** Adds a `record` to the result of each step, for verification. */
  readonly recording?: Recording | undefined;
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
  readonly record?: StepRecord;
}

export interface Evaluation {
  readonly lossSum: number;
  /** Tokens or examples that contributed to the loss. */
  readonly tokens: number;
  /** Number of correct predictions, for a classifier. */
  readonly correct?: number;
  /** Set if the model has a frozen base. */
  readonly base?: BaseStorage;
}

/** Local state kept when global parameters arrive: a fraction α of the local ones, or the change since `from`. */
export type KeptParameters =
  { readonly kind: 'share'; readonly share: number } | { readonly kind: 'moved'; readonly from: ParameterArrays };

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
