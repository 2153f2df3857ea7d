import { NF4_BYTES } from '../../api/plan/engine-memory.ts';
import { coordinatorWeightBytes } from '../../api/plan/host-size.ts';
import type { Fragment } from '../../exchange/outer/fragments/fragments.ts';
import type { Role } from '../../exchange/protocol/rl.ts';
import { pyTorchReason } from '../../exchange/protocol/run-file/requirements.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { trainsBuiltinModel } from '../../exchange/protocol/run-file/run-kind.ts';
import type { MemoryNeed } from '../../ml/engine/session.ts';
import { type DataSizes, modelOf, quantizationOf } from '../../ml/layout/layout.ts';
import { parametersOf } from '../../ml/models/model.ts';
import { countParameters, trainable } from '../../ml/tensor/parameters.ts';
import { HelioError } from '../../util/errors.ts';
import { DEFAULT_SPILL_MB } from '../../util/floats.ts';

/** Lower bounds on a run's memory use, from parameter counts alone. Activations and buffers are not included. */

export interface ParameterCounts {
  readonly trained: number;
  /** Frozen base-model parameters when training adapters. */
  readonly frozen: number;
}

const FLOAT_BYTES = 4;

/**
 * Parameter counts for the smallest vocabulary or input, available before any data is read.
 * @returns undefined if the job is not a valid model for the built-in engine; preparing the run reports why
 */
export function minParameterCounts(job: Job): ParameterCounts | undefined {
  const { architecture, base, config, stages = [], task } = job.model;
  if (!trainsBuiltinModel(job)) return undefined;
  if (base !== undefined && config === undefined) return undefined;
  const side = architecture === 'cnn' ? 2 ** (stages.length || 2) : 1;
  const sizes: DataSizes =
    architecture === 'mlp' || architecture === 'cnn'
      ? { kind: 'examples', shape: [1, side, side], outputs: task === 'regression' ? 1 : 2 }
      : { kind: 'text', vocabularySize: 2 };
  try {
    const specs = parametersOf(modelOf(job, sizes));
    const trained = countParameters(trainable(specs));
    return { trained, frozen: countParameters(specs) - trained };
  } catch (error) {
    if (error instanceof HelioError) return undefined;
    throw error;
  }
}

/** The merged weights that updates are relative to. Those of a larger model can be on disk. */
const mergedBytes = (trained: number): number =>
  FLOAT_BYTES * trained < DEFAULT_SPILL_MB * 2 ** 20 ? FLOAT_BYTES * trained : 0;

/** Weights, gradients and optimizer state, and for a small model the merged weights. */
export const islandBytes = (
  job: Job,
  { trained, frozen }: ParameterCounts,
  quantization = quantizationOf(job, frozen),
): number =>
  (pyTorchReason(job) !== undefined ? NF4_BYTES : quantization === 'int8' ? 1 : FLOAT_BYTES) * frozen +
  FLOAT_BYTES * trained * (job.inner.optimizer === 'adamw' ? 4 : 3) +
  mergedBytes(trained);

/** The RAM of an island whose weights, gradients and optimizer state are in a GPU's memory. */
export const gpuIslandBytes = ({ trained }: ParameterCounts): number => mergedBytes(trained);

/** A frozen base model is streamed from its files. */
export const coordinatorBytes = ({ trained }: ParameterCounts): number => coordinatorWeightBytes(trained);

/**
 * The RAM that an island needs for a run, known before the weights arrive.
 *
 * @param fragments undefined before the welcome message
 * @param pyTorchDevice undefined for the embedded engine. PyTorch checks its device's memory itself.
 */
export function islandMemoryNeed(
  job: Job,
  fragments: readonly Fragment[] | undefined,
  role?: Role,
  pyTorchDevice?: string,
): MemoryNeed | undefined {
  const counts = minParameterCounts(job);
  if (counts === undefined) return undefined;
  const frozen = pyTorchDevice === undefined ? counts.frozen : 0;
  // Any further fragments hold shared momentum.
  const trained =
    fragments?.slice(0, job.outer.fragments).reduce((sum, { elements }) => sum + elements, 0) ?? counts.trained;
  // A rollout island has no optimizer state, and can hold every weight in int8.
  // A learner's base is never quantized, because rollouts are checked against it.
  const quantization = role === 'learner' ? 'none' : undefined;
  const onCpu = role === 'rollout' ? trained + frozen : islandBytes(job, { trained, frozen }, quantization);
  const bytes = (pyTorchDevice ?? 'cpu') === 'cpu' ? onCpu : gpuIslandBytes({ trained, frozen });
  return {
    task: role === 'rollout' ? 'Generating in this run' : 'Training in this run',
    parameters: trained + counts.frozen,
    residentBytes: bytes,
    allocatedBytes: bytes,
    remedy: 'Join from a machine with more memory, or raise the limit.',
  };
}

/** The processes of a run that may share one machine's memory. */
export interface LocalProcesses {
  readonly islands: number;
  readonly hasCoordinator: boolean;
  readonly onGpu?: boolean;
  /** Whether the islands train with PyTorch, which keeps buffers in RAM for transfers during steps. */
  readonly hasHostBuffers?: boolean;
  /** Whether the islands' work is verified, for which they keep earlier weights and optimizer state. */
  readonly isVerified?: boolean;
}

/** Float32 copies of the trained weights in one process's exchange state: five held, and two in transit. */
const EXCHANGE_COPIES = 7;
const VERIFICATION_COPIES = 4;
/** The snapshot, and two merges while one replaces the other. A verified island uses none. */
const HOST_BUFFER_COPIES = 3;
/** The rest of the spare memory is left for activations and the owner's programs. */
const SPARE_SHARE = 2 / 3;
/** The minimum that is left for each process. With small adapters, the runtime and activations outweigh the state. */
const MIN_RESERVE_BYTES = 1.25e9;

/**
 * Whether all of `local` can keep their exchange state in memory. On disk, each merge rewrites three copies of the
 * trained weights, which wears an SSD. Processes start together, so each one counts the others.
 */
export function exchangeFitsInMemory(job: Job, trained: number, local: LocalProcesses, spareBytes: number): boolean {
  const counts = { trained, frozen: minParameterCounts(job)?.frozen ?? 0 };
  const copyBytes = FLOAT_BYTES * trained;
  const extraCopies =
    local.isVerified === true ? VERIFICATION_COPIES : local.hasHostBuffers === true ? HOST_BUFFER_COPIES : 0;
  const island =
    (local.onGpu === true ? gpuIslandBytes(counts) : islandBytes(job, counts)) +
    copyBytes * (EXCHANGE_COPIES + extraCopies);
  const coordinator = local.hasCoordinator ? coordinatorBytes(counts) + copyBytes * EXCHANGE_COPIES : 0;
  const reserveBytes = MIN_RESERVE_BYTES * (local.islands + Number(local.hasCoordinator));
  return local.islands * island + coordinator <= Math.min(SPARE_SHARE * spareBytes, spareBytes - reserveBytes);
}
