/**
 * The run's data as they are delivered (`protocol/delivery.ts`): the host's process makes them, the coordinator only says who may have what.
 */
export interface DataSource {
  /** @param part a shard's number, or what is held out @throws HelioError why it cannot be made, such as a full disk */
  index(part: DataPart): Promise<DataIndex | Making>;
  /** Present if the training text is streamed. */
  readonly stream?: BlockSource | undefined;
}

export interface BlockSource {
  /** @returns the gzipped block, or why the island must ask again @throws HelioError if it cannot be made */
  block(shard: number, number: number, runStep: number): Promise<Uint8Array | string>;
}

export type DataPart = number | 'held-out';

/** What is delivered of one part. */
export interface DataIndex {
  /** A `ShardIndex` as JSON. */
  readonly json: Uint8Array;
  /** How many pieces it names. */
  readonly pieces: number;
  /** A piece as it travels; undefined where it is none of this part. */
  read(hash: string): Promise<Uint8Array | undefined>;
}

/** It is not there yet. */
export interface Making {
  /** From 0 to 1. */
  readonly done: number;
}
