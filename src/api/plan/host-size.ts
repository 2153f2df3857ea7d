/** The memory and disk of a coordinator and of merge workers, with the default settings. `test/api/plan/host-size.test.ts` measures a real run. */
import { DEFAULT_SLICE_ELEMENTS } from '../../exchange/outer/slices.ts';
import { MAX_SLICES } from '../../exchange/protocol/slices.ts';
import { type Exchange, updateBytes } from './exchange.ts';

interface MachineBytes {
  readonly memoryBytes: number;
  readonly diskBytes: number;
}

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
  /** The best validated weights, the next candidate, and the result. */
  models: 3,
};

/** A resumed run replays the merges since a checkpoint. With slices, the log has the uploads if they are smaller than their mean. */
const logBytes = (parameters: number, uploadBytes = Number.POSITIVE_INFINITY): number =>
  KEPT_CHECKPOINTS * MERGES_PER_CHECKPOINT * Math.min(FLOAT_BYTES * parameters, uploadBytes);

export function hostDiskBytes(parameters: number, islands: number, exchange: Exchange): number {
  const copies = Object.values(DISK_COPIES).reduce((sum, each) => sum + each);
  const uploadBytes = islands * updateBytes(parameters, exchange);
  const isSliced = exchange.topology !== 'butterfly' && parameters / exchange.fragments > DEFAULT_SLICE_ELEMENTS;
  const logged = logBytes(parameters, isSliced ? uploadBytes : undefined);
  return copies * FLOAT_BYTES * parameters + logged + Math.max(0, uploadBytes - QUEUED_UPDATES_BYTES);
}

/** With merge workers. The disk holds the first model, the final weights as they are gathered, and the saved result. */
export const coordinatorBytesWithWorkers = (parameters: number): MachineBytes => ({
  // It gathers four slices at once, and a slice has up to twice its share of the values.
  memoryBytes: PROCESS_BYTES + (4 * 2 * FLOAT_BYTES * parameters) / MAX_SLICES,
  diskBytes: 3 * FLOAT_BYTES * parameters,
});

/** The slices that a worker is reading, merging and writing, at 2²⁵ values each. */
const SLICES_IN_FLIGHT_BYTES = 2e9;

/** A merge worker with `values`, and its share of one merge's uploads. */
export const workerBytes = (values: number, uploadBytes: number): MachineBytes => {
  const [weights, state] = [FLOAT_BYTES * values, STATE_ARRAYS * FLOAT_BYTES * values];
  const buffers = PROCESS_BYTES + QUEUED_UPDATES_BYTES + SLICES_IN_FLIGHT_BYTES;
  return weights < WORKER_SPILL_BYTES
    ? { memoryBytes: buffers + weights + state, diskBytes: uploadBytes }
    : { memoryBytes: buffers + weights, diskBytes: uploadBytes + state };
};

/** Checkpoints, the best weights and their next candidate, a joining island's weights, the log, and one merge's uploads. */
export const bucketBytes = (parameters: number, uploadBytes: number): number =>
  (DISK_COPIES.checkpoints + 3) * FLOAT_BYTES * parameters + logBytes(parameters, uploadBytes) + 2 * uploadBytes;

/** From this size of its weights on, a merge worker keeps the state arrays on disk. */
const WORKER_SPILL_BYTES = 2 ** 31;

/** The minimum that a merge worker needs to start: its weights, and on disk at least the outer momentum. */
export function minWorkerBytes(values: number): MachineBytes {
  const bytes = FLOAT_BYTES * values;
  return { memoryBytes: bytes, diskBytes: bytes < WORKER_SPILL_BYTES ? 0 : bytes };
}
