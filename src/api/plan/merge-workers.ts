/** Sizes the merge workers, the bucket and the ranks of a model that is too large for one coordinator. */
import { MAX_SLICES } from '../../exchange/protocol/slices.ts';
import { type Exchange, type Host, updateBytes } from './exchange.ts';
import { bucketBytes, coordinatorWeightBytes, workerBytes } from './host-size.ts';
import { COORDINATOR_VALUES_PER_S, RANK_VALUES_PER_S, WORKER_VALUES_PER_S } from './measured-rates.ts';

export interface WorkersPlan {
  readonly count: number;
  /** The memory of each worker. */
  readonly memoryBytes: number;
  readonly diskBytes: number;
  /** The peak, with the default checkpoints. */
  readonly bucketBytes: number;
  /** Update values that all workers together merge per second. */
  readonly valuesPerS: number;
}

/** A coordinator that would need more memory gets workers. */
const MAX_COORDINATOR_BYTES = 128e9;
/** The weights of this many values and the buffers fit a machine with 16 GB. */
const MAX_WORKER_VALUES = 100e9 / 32;
/** Workers are added until merging takes at most this share of a round's training time, at the measured rate. */
const MAX_MERGE_SHARE = 0.05;
/** Each worker keeps a few slices. */
const MAX_WORKERS = MAX_SLICES / 8;

export const needsWorkers = (parameters: number): boolean => coordinatorWeightBytes(parameters) > MAX_COORDINATOR_BYTES;

/** @returns undefined if the coordinator merges by itself */
export function workersFor(
  parameters: number,
  islands: number,
  exchange: Exchange,
  host: Host,
  roundS: number,
): WorkersPlan | undefined {
  if (exchange.topology === 'butterfly' || !needsWorkers(parameters)) return undefined;
  // Workers are assumed to be machines like the coordinator's.
  const eachPerS = (WORKER_VALUES_PER_S * host.numbersPerS) / COORDINATOR_VALUES_PER_S;
  const forTime = (islands * parameters) / WORKER_VALUES_PER_S / (MAX_MERGE_SHARE * roundS);
  const count = Math.ceil(Math.max(parameters / MAX_WORKER_VALUES, Math.min(MAX_WORKERS, forTime)));
  const uploadBytes = islands * updateBytes(parameters, exchange);
  return {
    count,
    ...workerBytes(parameters / count, uploadBytes / count),
    bucketBytes: bucketBytes(parameters, uploadBytes),
    valuesPerS: count * eachPerS,
  };
}

/** The time in which an island's ranks encode an update and decode a merge. Each rank has its own slices. */
export const rankCodecS = (values: number, ranks: number): number =>
  (values / ranks) * (1 / RANK_VALUES_PER_S.encode + 1 / RANK_VALUES_PER_S.decode);

/** Float32 copies of its slices that a rank keeps in RAM (`npm run bench clusters -- --only island-memory`). */
const RANK_COPIES = 5;

export const rankExchangeBytes = (parameters: number, ranks: number): number => (RANK_COPIES * 4 * parameters) / ranks;
