import { availableParallelism } from 'node:os';
import type { DataSource } from '../../../coordinator/server/data-source.ts';
import type { Batch } from '../../../data/batches.ts';
import { requirePyTorch } from '../../../engine-choice/local-devices.ts';
import type { Assignment } from '../../../island/core/trainer-interface.ts';
import type { PyTorchChoice } from '../../../ml/pytorch/engine-choice.ts';
import type { Numerics } from '../../../ml/training/step-record.ts';
import { pyTorchReason } from '../../../protocol/run-file/requirements.ts';
import type { UpdateCommitment } from '../../../protocol/step-checks.ts';
import { ThreadClient } from '../../../util/threads.ts';
import type { PreparedRun } from '../../prepare/prepare-run.ts';
import type { Recomputer } from './check-answer.ts';
import type { GradientRequest, RecomputedGradient } from './gradient-engine.ts';
import { batchesOfStep } from './step-data.ts';

/** The embedded engine holds a base in float32. PyTorch reads a larger one layer by layer. */
const MAX_EMBEDDED_PARAMETERS = 4e8;

export interface HostRecomputerOptions {
  readonly prepared: PreparedRun;
  readonly data: DataSource;
  /** Writes the frozen base to a file, unless that exists. */
  readonly base: () => Promise<Assignment['base']>;
  readonly say: (sentence: string) => void;
}

/** Runs checks on the host, in a worker thread. */
export class HostRecomputer implements Recomputer {
  readonly #options: HostRecomputerOptions;
  #thread: ThreadClient | undefined;
  #pyTorch: PyTorchChoice | undefined;
  #resting = new AbortController();

  constructor(options: HostRecomputerOptions) {
    this.#options = options;
  }

  batches(step: Parameters<Recomputer['batches']>[0]): Promise<readonly Batch[]> {
    return batchesOfStep(this.#options.data, this.#options.prepared.job, step, this.#resting.signal);
  }

  /** @throws HelioError HELIO-2003 if the check needs PyTorch, and the host has none */
  async gradient(request: GradientRequest): Promise<RecomputedGradient> {
    const { prepared, base, say } = this.#options;
    const { job, fragments, preparation } = prepared;
    const reason = this.#pyTorchReason(request.numerics);
    if (reason !== undefined) this.#pyTorch ??= await requirePyTorch(reason, { say }, {});
    // One thread stays free for merges.
    const threads = Math.max(1, availableParallelism() - 1);
    const run = { job, fragments, preparation: JSON.stringify(preparation), base: await base(), threads };
    return this.#call('recompute', [run, request, reason === undefined ? undefined : this.#pyTorch]);
  }

  isEncodingOf(update: UpdateCommitment, change: Float32Array, state: Float32Array): Promise<boolean> {
    const { fragments, job } = this.#options.prepared;
    return this.#call('isEncodingOf', [update, change, state, fragments[0], job.outer]);
  }

  /** Ends the thread and its engine, to free their memory. A later check starts them again. */
  async rest(): Promise<void> {
    const thread = this.#thread;
    this.#thread = undefined;
    this.#resting.abort();
    this.#resting = new AbortController();
    await thread?.end();
  }

  /** The two engines quantize differently, so a quantized base is recomputed by the island's engine. */
  #pyTorchReason({ engine, base }: Numerics): string | undefined {
    const { job, parameterCount } = this.#options.prepared;
    if (base !== 'none') return engine === 'pytorch' ? `an island trains on an ${base} base in PyTorch` : undefined;
    return pyTorchReason(job) ?? (parameterCount > MAX_EMBEDDED_PARAMETERS ? 'the model is large' : undefined);
  }

  #call<T>(method: string, given: readonly unknown[]): Promise<T> {
    this.#thread ??= new ThreadClient(new URL('./check-thread', import.meta.url), 'verification');
    return this.#thread.call(method, given);
  }
}
