import type { DataAccess } from '../../data/loading/data-access.ts';
import type { Fragment } from '../../exchange/outer/fragments/fragments.ts';
import type { SliceBounds } from '../../exchange/outer/slices.ts';
import type { MaskedUpdate, MaskingOptions } from '../../exchange/privacy/secure-sum/masked.ts';
import type { CodecName } from '../../exchange/protocol/codec-names.ts';
import type { DataOffer } from '../../exchange/protocol/delivery.ts';
import type { EncodedFragment } from '../../exchange/protocol/frame.ts';
import type { Completion, RlBatch, RlPrompts, RlVerdicts, Role } from '../../exchange/protocol/rl.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import type { SiteMetrics } from '../../exchange/protocol/site-metrics.ts';
import type { CommittedUpdate, StepCommitment } from '../../exchange/protocol/step-checks.ts';
import type { Provider } from '../../ml/engine/session.ts';
import type { Evaluation, StepResult } from '../../ml/training/trainer.ts';
import type { Floats, StoredFloats } from '../../util/floats.ts';
import type { RangePosition } from './assigned-work.ts';
import type { FragmentClock } from './fragment-clock.ts';
import type { ExchangeSettings, ExchangeState } from './fragment-exchange.ts';

/**
 * The interface between a session and its trainer, which runs in a worker thread or a Web Worker. Here and in
 * {@link IslandExchange}, the caller releases the arrays on disk that it passes in or is returned (`util/floats.ts`).
 */
export interface IslandTrainer extends Partial<StagingTrainer>, Partial<GrantedTrainer> {
  /**
   * Opens the data, compiles the training step and loads the global parameters, one flat array per fragment.
   * @throws HelioError HELIO-4006 if the local model does not match the assignment's fragments
   */
  prepare(assignment: Assignment, fragments: readonly Floats[]): Promise<void>;
  /** The number of training rows, images, records or packed sequences; undefined for a stream. */
  countExamples?(): Promise<number | undefined>;
  /**
   * Runs one step. Returns null if its data takes over a second or a pause interrupts it; the caller retries.
   *
   * @param dataLead steps by which the position in the data is ahead of that in the schedule
   * @param mayQueueNext lets the trainer start the next step as soon as this one ends; see `isNextQueued`
   * @param assigned the round's ranges, for prefetching, and for the step's learning rate
   */
  step(dataLead?: number, mayQueueNext?: boolean, assigned?: RangePosition): Promise<IslandStep | null>;
  /**
   * On a rollout island: samples groups for a moment, so that the caller can pause between calls.
   * @param request abandons any earlier one, and uses the parameters last loaded; null continues the current request
   */
  generate?(request: RlPrompts | null): Promise<GeneratedGroups | null>;
  /**
   * On a learner at policy version `version`: checks a batch and, if it is for training, steps on what passes.
   * @returns null, as does `generate`, if the owner's pause interrupted the engine's start
   */
  learn?(batch: RlBatch, version: number): Promise<LearnedBatch | null>;
  /** A flat copy of a fragment's local parameters at a step boundary. */
  snapshot(fragment: number): Promise<Float32Array>;
  /** Like `snapshot`, piece by piece into an array on disk. */
  snapshotInto?(fragment: number, target: StoredFloats): Promise<void>;
  /**
   * Loads a fragment's global parameters, which evaluation uses from now on.
   * @param kept local progress to keep; a share of 1 leaves the training parameters unchanged
   * @param place the step in the schedule and data to continue from
   */
  take(fragment: number, parameters: Floats, kept: KeptProgress, place: number): Promise<void>;
  /**
   * Evaluates the global parameters on part `part` of `of` of the held-out data: summed loss in nats, and tokens.
   * @returns null if the owner's pause interrupted it
   */
  evaluate(part: number, of: number): Promise<Evaluation | null>;
  /** A federation site's totals for the global parameters on its held-out data; null if it must not report any. */
  siteMetrics?(): Promise<SiteMetrics | null>;
  /**
   * Saves a local checkpoint. The buffers of `exchange` are transferred, so the caller must not reuse them.
   * @param checkpoint null if a training loop has asked for the state
   */
  save(checkpoint: string | null, clocks: readonly FragmentClock[], exchange: ExchangeState): Promise<void>;
  /**
   * Restores the named or latest local checkpoint: fully if the global fragments are unchanged, otherwise only its
   * optimizer state, with null clocks.
   * @returns null if there is no checkpoint
   */
  restore(
    checkpoint: string | null,
    versions: readonly number[],
  ): Promise<{ readonly clocks: readonly FragmentClock[] | null; readonly exchange: ExchangeState } | null>;
  /** Fast-forwards the schedule and data to the run's step. @returns the current step */
  skipTo(runStep: number): Promise<number>;
  /** Updates the data path and token after a reconnection. */
  renewData?(offer: DataOffer): Promise<void>;
  /** The weights and gradient samples of a {@link RetainedStep}. This and `freeSteps` may be called during a step. */
  stepInputs?(handle: number): Promise<Float32Array<ArrayBuffer>>;
  freeSteps?(handles: readonly number[]): Promise<void>;
  /** For a hand-over: the serialized optimizer state; null if the run must not reveal it. */
  optimizerState?(): Promise<Uint8Array<ArrayBuffer> | null>;
  /** Loads another island's optimizer state, as `adoptOptimizerState` does. The buffer is transferred. */
  adoptOptimizer?(state: Uint8Array<ArrayBuffer>, ifNewer: boolean): Promise<boolean>;
  /** Saves the island's personalized model. @returns its folder, or null if the run has no personalized parameters */
  keep?(): Promise<string | null>;
  release(): Promise<void>;
}

/**
 * A trainer whose engine has a staging area in RAM. Its device then waits only for a copy to or from that area.
 * `readCaptured`, `stage` and `saved` may be called during a step.
 */
export interface StagingTrainer {
  /** Whether the other methods work in this run. `save` then returns before the file is written. */
  canStage(): Promise<boolean>;
  /** Replaces the fragment's snapshot in the staging area. */
  capture(fragment: number): Promise<void>;
  readCaptured(fragment: number, begin: number, end: number): Promise<Float32Array<ArrayBuffer>>;
  /** Stores a piece of a merged fragment. Ids increase. The buffer of `piece` is transferred. */
  stage(fragment: number, id: number, begin: number, piece: Float32Array<ArrayBuffer>): Promise<void>;
  /** Like `take`, for a staged fragment. A kept change is the one since the captured snapshot. */
  takeStaged(fragment: number, id: number, kept: StagedProgress, place: number): Promise<void>;
  /** Resolves when the last checkpoint is on disk. */
  saved(): Promise<void>;
}

/** The methods of an {@link IslandTrainer} that is granted several steps at once, so that a step costs no message. */
export interface GrantedTrainer {
  /** Resolves when the loop has taken the steps, or after the current one if it is interrupted. */
  train(grant: StepGrant): Promise<TakenSteps>;
  interrupt(): void;
}

export interface StepGrant {
  readonly steps: number;
  /** The position in the schedule, before the first of them. */
  readonly place: number;
  readonly dataLead: number;
  readonly assigned: RangePosition | undefined;
}

/** `tokens` is the total of all steps. The loss and gradient norm are the latest. */
export interface TakenSteps extends IslandStep {
  readonly steps: number;
  readonly skippedSteps: number;
  readonly computeMs: number;
  /** The tokens that count toward the update's weight. */
  readonly countedTokens: number;
  /** Whether the loop wants the island's state for its own checkpoint. */
  readonly saves: boolean;
}

export type StagedProgress =
  { readonly kind: 'share'; readonly share: number } | { readonly kind: 'moved'; readonly scale?: number };

export interface IslandStep extends StepResult {
  /** Whether the next step has begun. The next call must then be `step`, which returns its result. */
  readonly isNextQueued?: boolean;
  /** The scheduled value of `inner.learningRate` in this step. */
  readonly learningRate?: number;
  /** With DP-SGD, the ε spent so far. */
  readonly epsilon?: number;
  /** Set if the island commits to its steps. */
  readonly retained?: RetainedStep;
}

/** The trainer's part of a step's commitment. The trainer keeps the step's inputs under `handle` until they are freed. */
export type RetainedStep = Omit<StepCommitment, 'kind' | 'version' | 'roundSteps' | 'dataLead' | 'tokens'> & {
  readonly handle: number;
};

export interface GeneratedGroups {
  /** The groups that this call completed, each with its prompt's id. */
  readonly groups: readonly { readonly id: number; readonly completions: readonly Completion[] }[];
  /** The tokens that this call sampled, including those of unfinished groups. */
  readonly tokens: number;
  /** Whether all groups of the request are complete. */
  readonly isDone: boolean;
  /** Whether the engine computes in less than float32. */
  readonly quantized: boolean;
}

/** `step` is null if the batch was only checked, or no group passed. */
export type LearnedBatch = Omit<RlVerdicts, 'kind'> & { readonly step: IslandStep | null };

/** Local progress kept when loading global parameters: a fraction α, or the change since the parameters `from`, times `scale`. */
export type KeptProgress =
  | { readonly kind: 'share'; readonly share: number }
  | { readonly kind: 'moved'; readonly from: Floats; readonly scale?: number };

/** Asynchronous interface to `FragmentExchange`, so that encoding and decoding overlap with training. */
export interface IslandExchange extends Partial<SlicedExchange> {
  prepare(fragments: readonly Fragment[], settings: ExchangeSettings, parameters: readonly Floats[]): Promise<void>;
  /** Encodes an update. The buffer of `own` is transferred. On a slow link, `fallback` replaces the run's codec. */
  contribute(fragment: number, own: Floats, round: number, fallback?: CodecName): Promise<EncodedFragment>;
  /** Like `contribute`, for verification. An update that holds the parameters themselves needs no commitment. */
  contributeCommitted?(
    fragment: number,
    own: Floats,
    round: number,
  ): Promise<EncodedFragment & { readonly committed?: CommittedUpdate }>;
  /** Encodes parameters for regional averaging. @param own ownership is transferred */
  meet(fragment: number, own: Float32Array): Promise<EncodedFragment>;
  /** Decodes a regional average. @throws HelioError HELIO-4004 if it is malformed */
  met(fragment: number, encoded: EncodedFragment): Promise<Float32Array>;
  /** Encodes and masks an update for secure aggregation. @param own ownership is transferred */
  contributeMasked(fragment: number, own: Floats, hiding: MaskingOptions): Promise<MaskedUpdate>;
  /** Decodes a merged fragment. @throws HelioError HELIO-4004 if it is malformed */
  receive(fragment: number, version: number, encoded: EncodedFragment, round: number): Promise<Floats>;
  /** Accepts a full fragment received for evaluation. */
  show(fragment: number, version: number, parameters: Floats, round: number): Promise<void>;
  reset(fragment: number, parameters: Floats, round: number): Promise<void>;
  rebase(fragment: number, version: number): Promise<void>;
  /** Returns a copy of the codec state, for a checkpoint. */
  save(): Promise<ExchangeState>;
  /** Restores the codec state. The buffers of `state` are transferred, so the caller must not reuse them. */
  load(state: ExchangeState): Promise<void>;
  release(): Promise<void>;
}

/** The methods of an {@link IslandExchange} that encodes and decodes slice by slice. */
export interface SlicedExchange {
  /** Like `contribute`. Each slice resolves once it is encoded, and `done` after the last. */
  contributeSlices(
    fragment: number,
    own: Floats,
    round: number,
    fallback: CodecName | undefined,
    sliceElements: number,
  ): { readonly slices: readonly Promise<EncodedFragment['payload']>[]; readonly done: Promise<void> };
  /** Decodes a slice of the merged fragment with the number `id`. Its buffer is transferred. */
  takeSlice(id: number, fragment: number, range: SliceBounds, encoded: EncodedFragment): Promise<void>;
  /** Like `receive`, once all slices are taken. */
  receiveSlices(id: number, fragment: number, version: number, round: number): Promise<Floats>;
  dropSlices(id: number): Promise<void>;
}

export interface Assignment {
  readonly run: string;
  readonly job: Job;
  readonly fragments: readonly Fragment[];
  readonly island: string;
  readonly data: {
    /** The data that the owner allows training on. */
    readonly access: DataAccess;
    /** Where to get the run's data, from the welcome message. */
    readonly offer: DataOffer;
    readonly shard: { readonly index: number; readonly count: number };
    /** Whether the island evaluates the model on held-out data. */
    readonly evaluates: boolean;
  };
  /** The preprocessing (tokenizer or table layout) as JSON; see `job-data.ts`. */
  readonly preparation: string;
  /** Frozen base weights for adapter training, as a safetensors file on disk or in memory; null for full training. */
  readonly base: { readonly file: string } | Uint8Array | null;
  readonly threads: number;
  readonly device: Provider;
  readonly stateFolder: string;
  /** Whether the host verifies it by recomputing sampled steps instead. */
  readonly commits?: boolean;
  /** Set in a reinforcement learning run. The island then opens no data, because the host sends all work. */
  readonly role?: Role | undefined;
}
