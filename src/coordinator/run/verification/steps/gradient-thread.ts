import { pyTorchReason } from '../../../../exchange/protocol/run-file/requirements.ts';
import type { PyTorchChoice } from '../../../../ml/pytorch/engine-choice.ts';
import type { Numerics } from '../../../../ml/training/step-record.ts';
import { ThreadClient } from '../../../../util/threads.ts';
import type { PreparedRun } from '../../prepare/prepare-run.ts';
import type { GradientRequest, RecomputedGradient, VerifiedRun } from './gradient-engine.ts';

/** The embedded engine holds a base in float32. PyTorch reads a larger one layer by layer. */
const MAX_EMBEDDED_PARAMETERS = 4e8;

export type RecomputedModel = Omit<VerifiedRun, 'base' | 'threads'> & { readonly parameterCount: number };

export const recomputedModelOf = ({ job, fragments, preparation, parameterCount }: PreparedRun): RecomputedModel => ({
  job,
  fragments,
  preparation: JSON.stringify(preparation),
  parameterCount,
});

export interface GradientThreadOptions {
  readonly threads: number;
  /** @param reason why PyTorch is needed, as a clause @throws HelioError HELIO-2003 if there is none */
  readonly requirePyTorch: (reason: string) => Promise<PyTorchChoice>;
  /** If set, it also recomputes what the embedded engine could. */
  readonly preferred?: PyTorchChoice | undefined;
}

/** The worker thread that recomputes, on the host or on a trusted verifier. Call `rest` before changing the model. */
export class GradientThread {
  readonly #options: GradientThreadOptions;
  #thread: ThreadClient | undefined;
  #pyTorch: PyTorchChoice | undefined;

  constructor(options: GradientThreadOptions) {
    this.#options = options;
    this.#pyTorch = options.preferred;
  }

  /** @param base called only once an engine is found, with undefined for the embedded one */
  async gradient(
    model: RecomputedModel,
    base: (pyTorch: PyTorchChoice | undefined) => Promise<VerifiedRun['base']>,
    request: GradientRequest,
  ): Promise<RecomputedGradient> {
    const { threads, requirePyTorch, preferred } = this.#options;
    const reason = pyTorchReasonOf(model, request.numerics);
    if (reason !== undefined) this.#pyTorch ??= await requirePyTorch(reason);
    const pyTorch = reason !== undefined ? this.#pyTorch : request.numerics.base === 'none' ? preferred : undefined;
    return this.call('recompute', [{ ...model, base: await base(pyTorch), threads }, request, pyTorch]);
  }

  /** Calls a function of `check-thread.ts`. */
  call<T>(method: string, given: readonly unknown[]): Promise<T> {
    this.#thread ??= new ThreadClient(new URL('./check-thread', import.meta.url), 'verification');
    return this.#thread.call(method, given);
  }

  /** Ends the thread and its engine, to free their memory. A later call starts them again. */
  async rest(): Promise<void> {
    const thread = this.#thread;
    this.#thread = undefined;
    await thread?.end();
  }
}

/** The two engines quantize differently, so a quantized base is recomputed by the island's engine. */
export function pyTorchReasonOf(
  { job, parameterCount }: Pick<RecomputedModel, 'job' | 'parameterCount'>,
  { engine, base }: Omit<Numerics, 'precision'>,
): string | undefined {
  if (base !== 'none') return engine === 'pytorch' ? `an island trains on an ${base} base in PyTorch` : undefined;
  return pyTorchReason(job) ?? (parameterCount > MAX_EMBEDDED_PARAMETERS ? 'the model is large' : undefined);
}
