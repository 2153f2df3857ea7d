/** The coordinator's memory and disk, with the default settings. `test/plan/host-size.test.ts` measures a real run. */
import { type Exchange, updateBytes } from './exchange.ts';

const FLOAT_BYTES = 4;
/** The process without a model. `npm run bench memory` measures the whole for 135 M parameters. */
const PROCESS_BYTES = 0.4e9;
/** Further updates wait on disk. */
const QUEUED_UPDATES_BYTES = 2 ** 30;

/**
 * The merged weights, and either the average of a merge or a saved model that is read back. A coordinator refuses to
 * start with less, however small its fragments are.
 */
export const coordinatorWeightBytes = (parameters: number): number => 2 * FLOAT_BYTES * parameters;

/** With one fragment's broadcast and the queued updates. Outer optimizer state is on disk. */
export function hostMemoryBytes(parameters: number, islands: number, exchange: Exchange): number {
  const update = updateBytes(parameters, exchange) / exchange.fragments;
  const queued = Math.min(islands * update, QUEUED_UPDATES_BYTES + update);
  return PROCESS_BYTES + coordinatorWeightBytes(parameters) + update + queued;
}

/** The defaults of `checkpoints.keep` and `checkpoints.everyMerges`. */
const [KEPT_CHECKPOINTS, MERGES_PER_CHECKPOINT] = [2, 5];
/** Beside the weights: outer momentum, the broadcast's error feedback, and the weight average. */
const STATE_ARRAYS = 3;

/** Float32 copies of the trained weights. */
const DISK_COPIES = {
  /** The state arrays, the weights of an outer step, and those that joining islands download. */
  working: STATE_ARRAYS + 2,
  /** The oldest is deleted once a new one is complete. */
  checkpoints: (KEPT_CHECKPOINTS + 1) * (1 + STATE_ARRAYS),
  /** A resumed run replays the pseudo-gradients since a checkpoint. */
  mergeLog: KEPT_CHECKPOINTS * MERGES_PER_CHECKPOINT,
  /** The best validated weights, the next candidate, and the result. */
  models: 3,
};

export function hostDiskBytes(parameters: number, islands: number, exchange: Exchange): number {
  const copies = Object.values(DISK_COPIES).reduce((sum, each) => sum + each);
  const spilled = Math.max(0, islands * updateBytes(parameters, exchange) - QUEUED_UPDATES_BYTES);
  return copies * FLOAT_BYTES * parameters + spilled;
}

/** From this size of its weights on, a merge worker keeps the state arrays on disk. */
const WORKER_SPILL_BYTES = 2 ** 31;

/** What a merge worker refuses to start without: its weights, and on disk at least the outer momentum. */
export function minWorkerBytes(values: number): { readonly memoryBytes: number; readonly diskBytes: number } {
  const bytes = FLOAT_BYTES * values;
  return { memoryBytes: bytes, diskBytes: bytes < WORKER_SPILL_BYTES ? 0 : bytes };
}
