import { z } from 'zod';
import type { ShardIndex } from '../../exchange/protocol/delivery.ts';
import { readRebuildable, withFields } from '../../util/json-file.ts';

/** Metadata beside a file of concatenated gzipped pieces: their hashes and end offsets. */
export interface PartFile {
  readonly key: string;
  readonly index: ShardIndex;
  readonly hashes: readonly string[];
  readonly ends: readonly number[];
  /** The size of the uncompressed copy, if the part has one. */
  readonly arrayBytes?: number;
}

const partSchema = withFields<PartFile>(
  z
    .object({
      key: z.string(),
      index: z.object({ kind: z.string() }),
      hashes: z.array(z.string()),
      ends: z.array(z.int().min(0)),
      arrayBytes: z.int().min(0).optional(),
    })
    .refine(({ hashes, ends }) => hashes.length === ends.length),
);

/** @param name the path of the part's files, without an extension @returns undefined if it is missing or damaged */
export const readPartFile = (name: string, say?: (notice: string) => void): PartFile | undefined =>
  readRebuildable(`${name}.json`, partSchema, say, 'That part of the data is prepared again.');
