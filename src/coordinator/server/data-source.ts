import type { RowRequest } from '../../exchange/protocol/delivery.ts';

/** A run's data for delivery (`protocol/delivery.ts`). The host prepares them; the coordinator controls access. */
export interface DataSource {
  /** @throws HelioError if the part cannot be prepared, as on a full disk */
  index(part: DataPart): Promise<DataIndex | PendingPart>;
  /** Present if the training text is streamed. */
  readonly stream?: BlockSource | undefined;
}

export interface BlockSource {
  readonly rowsPerBlock: number;
  /**
   * @param reached the step of this part's order up to which the run has trained or assigned
   * @returns the gzipped block, or why the island must ask again
   * @throws HelioError if it cannot be made
   */
  block(part: TrainingPart, number: number, reached: number): Promise<Uint8Array | string>;
}

/** All training data, or the index of one of the `job.islands` fixed shards. */
export type TrainingPart = number | 'whole';
export type DataPart = TrainingPart | 'held-out';

export const partOf = ({ index, count }: { readonly index: number; readonly count: number }): TrainingPart =>
  count === 1 ? 'whole' : index;

/** A part that is ready for delivery. */
export interface DataIndex {
  /** The index of a data shard (`ShardIndex`), as JSON bytes. */
  readonly json: Uint8Array;
  readonly pieces: number;
  /** A gzipped piece; undefined if this part has none with that hash. */
  read(hash: string): Promise<Uint8Array | undefined>;
  /** Present if islands may request this part by row. */
  readonly rows?: RowReader | undefined;
}

export interface RowReader {
  /** The most rows of one request. */
  readonly maxRows: number;
  /** @returns the gzipped rows @throws HelioError if they cannot be read */
  read(request: RowRequest): Promise<Uint8Array>;
}

export interface PendingPart {
  /** How much of the shard has been prepared, from 0 to 1. */
  readonly done: number;
}
