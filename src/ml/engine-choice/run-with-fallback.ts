import { pyTorchReason } from '../../exchange/protocol/run-file/requirements.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { minParameterCounts } from '../../island/core/memory-need.ts';
import type { RunPreview } from '../../island/core/platform.ts';
import { type DeviceSource, type NodeIslandOptions, runIsland } from '../../island/node/run-island.ts';
import { MIN_SHARED_BYTES } from '../../island/node/storage/base-file.ts';
import { ENGINE_ERRORS } from '../../island/node/suspension/engine-suspension.ts';
import type { Ending } from '../../island/runtime.ts';
import { HelioError } from '../../util/errors.ts';
import { checkPyTorchJob } from '../pytorch/check-job.ts';
import { type BaseQuantization, type EngineChoice, FALLBACK_NOTICE } from '../pytorch/engine-choice.ts';
import { EMBEDDED_CPU, isEmbeddedCpu, type Selection } from './selection.ts';

/** A smaller base reaches an island on the host's machine sooner than Python can check it. */
const MIN_LOCALLY_CHECKED_PARAMETERS = 1e9;

const MAX_EMBEDDED_PARAMETERS = 2e9;

interface Options extends Omit<NodeIslandOptions, 'device' | 'engine' | 'review' | 'devices'> {
  /** Selects again, for a run that turns out to need PyTorch. */
  readonly selectPyTorch?: (job: Job) => Promise<Selection>;
  /** Called before a download. It may refuse the job by throwing. */
  readonly onPreview?: ((job: Job) => void) | undefined;
  /** Frees the engine during the pauses of `rules`, and tries the best device again after each. */
  readonly suspends?: boolean;
  /** Waits for a GPU that can train the job, for an island that starts without one. */
  readonly awaitGpu?: ((job: Job) => Promise<Selection | undefined>) | undefined;
}

const choiceOf = ({ pytorch, mayFallBack }: Selection): EngineChoice | undefined =>
  pytorch && { kind: 'pytorch', ...pytorch, fallBack: mayFallBack };

function isWorthChecking({ job, role }: RunPreview, { data }: Options): boolean {
  // The check sizes training, which needs more memory than generation.
  if (role === 'rollout') return false;
  const { trained = 0, frozen = 0 } = minParameterCounts(job) ?? {};
  return data.kind !== 'shared' || trained + frozen >= MIN_LOCALLY_CHECKED_PARAMETERS;
}

/**
 * Whether the original of a base can be dropped. That of a small one is kept for the embedded engine, unless the run has
 * a format that only PyTorch reads.
 */
function needsNoOriginal(job: Job): boolean {
  const { frozen = 0 } = minParameterCounts(job) ?? {};
  if (job.model.published !== undefined) return false;
  return job.model.quantization === 'nf4' ? 2 * frozen >= MIN_SHARED_BYTES : frozen > MAX_EMBEDDED_PARAMETERS;
}

/**
 * Runs an island on the selected engine. If that fails and was chosen automatically, rejoins on the CPU. A run that
 * needs PyTorch gets it, and has no fallback.
 */
export async function runWithFallback(
  first: Selection,
  options: Options,
  run = runIsland,
  check = checkPyTorchJob,
): Promise<Ending> {
  let selection = first;
  /** The selection before any fallback. */
  let best = first;
  const improved = Promise.withResolvers<void>();
  let baseQuantization: BaseQuantization | undefined;
  /** Only PyTorch reads a quantized base, so the embedded engine takes over only by joining again. */
  const engineOf = (own: Selection): EngineChoice =>
    baseQuantization === undefined
      ? (choiceOf(own) ?? { kind: 'embedded' })
      : { kind: 'pytorch', ...(own.pytorch ?? selection.pytorch!), baseQuantization };
  const source: DeviceSource = {
    best: () => ({ engine: engineOf(best), device: best.device }),
    improved: improved.promise,
  };
  const devices = options.suspends === true ? source : undefined;
  const lookForGpu = async (job: Job): Promise<void> => {
    const found = best.gpus !== undefined ? undefined : await options.awaitGpu?.(job);
    if (found === undefined) return;
    best = found;
    improved.resolve();
  };
  const onJob = (job: Job, id: string): void => {
    options.onJob?.(job, id);
    void lookForGpu(job);
  };
  const review = async (preview: RunPreview): Promise<EngineChoice> => {
    options.onPreview?.(preview.job);
    if (pyTorchReason(preview.job) !== undefined) {
      selection = { ...selection, mayFallBack: false };
      if (selection.pytorch === undefined) selection = (await options.selectPyTorch?.(preview.job)) ?? selection;
      best = selection;
    }
    const choice = choiceOf(selection) ?? { kind: 'embedded' };
    try {
      if (choice.kind !== 'pytorch' || !isWorthChecking(preview, options)) return choice;
      const quantization = await check(choice, preview.job);
      if (needsNoOriginal(preview.job)) baseQuantization = quantization;
      return engineOf(selection);
    } catch (error) {
      if (!(error instanceof HelioError) || !selection.mayFallBack) throw error;
      options.log(`${FALLBACK_NOTICE} ${error.what}`, 'engine-fallback');
      selection = EMBEDDED_CPU;
      return { kind: 'embedded' };
    }
  };
  try {
    const { device, gpus } = first;
    const engine = choiceOf(first);
    return await run({ ...options, device, engine, gpuMemoryBytes: gpus?.memoryBytes, review, devices, onJob });
  } catch (error) {
    const isEngineError = error instanceof HelioError && ENGINE_ERRORS.includes(error.code);
    const tried = devices === undefined ? selection : best;
    if (!isEngineError || !tried.mayFallBack || isEmbeddedCpu(tried) || options.signal.aborted) throw error;
    options.log(`${FALLBACK_NOTICE} ${error.what}`, 'engine-fallback');
    return run({ ...options, device: 'cpu', devices: devices && { ...devices, improved: new Promise(() => {}) } });
  }
}
