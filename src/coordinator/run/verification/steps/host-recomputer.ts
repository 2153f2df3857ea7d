import { availableParallelism } from 'node:os';
import type { Batch } from '../../../../data/batches.ts';
import type { UpdateCommitment } from '../../../../exchange/protocol/step-checks.ts';
import type { Assignment } from '../../../../island/core/trainer-interface.ts';
import { requirePyTorch } from '../../../../ml/engine-choice/local-devices.ts';
import type { DataSource } from '../../../server/data-source.ts';
import type { PreparedRun } from '../../prepare/prepare-run.ts';
import type { Recomputer } from './check-answer.ts';
import type { GradientRequest, RecomputedGradient } from './gradient-engine.ts';
import { GradientThread, recomputedModelOf } from './gradient-thread.ts';
import { batchesOfStep } from './step-data.ts';

/** Asks a trusted verifier. Resolves to undefined if none is connected, or if it fails or times out. */
export type TrustedGradient = (
  request: GradientRequest,
  signal: AbortSignal,
) => Promise<RecomputedGradient | undefined>;

export interface HostRecomputerOptions {
  readonly prepared: PreparedRun;
  readonly data: DataSource;
  /** Writes the frozen base to a file, unless that exists. */
  readonly base: () => Promise<Assignment['base']>;
  readonly trusted?: TrustedGradient | undefined;
  readonly say: (sentence: string) => void;
}

/** Runs checks on the host, in a worker thread. A trusted verifier recomputes the gradients, if there is one. */
export class HostRecomputer implements Recomputer {
  readonly #options: HostRecomputerOptions;
  readonly #thread: GradientThread;
  #resting = new AbortController();

  constructor(options: HostRecomputerOptions) {
    this.#options = options;
    this.#thread = new GradientThread({
      // One thread stays free for merges.
      threads: Math.max(1, availableParallelism() - 1),
      requirePyTorch: (reason) => requirePyTorch(reason, { say: options.say }, {}),
    });
  }

  batches(step: Parameters<Recomputer['batches']>[0]): Promise<readonly Batch[]> {
    return batchesOfStep(this.#options.data, this.#options.prepared.job, step, this.#resting.signal);
  }

  /** @throws HelioError HELIO-2003 if the check needs PyTorch, and the host has none */
  async gradient(request: GradientRequest): Promise<RecomputedGradient> {
    const { prepared, base, trusted } = this.#options;
    const recomputed = await trusted?.(request, this.#resting.signal);
    return recomputed ?? this.#thread.gradient(recomputedModelOf(prepared), base, request);
  }

  isEncodingOf(update: UpdateCommitment, change: Float32Array, state: Float32Array): Promise<boolean> {
    const { fragments, job } = this.#options.prepared;
    return this.#thread.call('isEncodingOf', [update, change, state, fragments[0], job.outer]);
  }

  /** Ends the thread and its engine, to free their memory. A later check starts them again. */
  rest(): Promise<void> {
    this.#resting.abort();
    this.#resting = new AbortController();
    return this.#thread.rest();
  }
}
