/**
 * The log's record of a merge, whose replay on a checkpoint gives the same bits: the uploads and the decision, or
 * the averaged float32 pseudo-gradient Δ.
 */
import { z } from 'zod';
import { CODEC_PATTERN, type CodecName } from '../../exchange/protocol/codec-names.ts';
import { BLOB_NAME } from './blobs.ts';

const updateSchema = z.object({
  codec: z
    .string()
    .regex(CODEC_PATTERN)
    .transform((name) => name as CodecName),
  /** The size of the whole payload. */
  bytes: z.int().min(0),
  weight: z.number().positive(),
  /** The squared norm, which determines the clipping factor. */
  squares: z.number().min(0),
});

export const mergeLogSchema = z.object({
  /** Absent if the run had one slice per fragment. */
  sliceElements: z.int().positive().optional(),
  /**
   * By slice: one blob with Δ, one blob with all uploads in order, or one blob per upload. Each ends with a trailer, so
   * that it never shares its name with a blob that is deleted on its own.
   */
  slices: z.array(z.array(z.string().regex(BLOB_NAME))),
  /** Absent if the blobs hold Δ. */
  decision: z
    .object({
      updates: z.array(updateSchema),
      rule: z.object({
        averaging: z.string(),
        faultyShare: z.number(),
        normBound: z.number(),
        rate: z.number().optional(),
        momentum: z.number().optional(),
        plainRate: z.number().optional(),
      }),
    })
    .optional(),
});

export type MergeLog = z.output<typeof mergeLogSchema>;

export interface LoggedMerge {
  /** The hash of the whole Δ, or {@link NO_BLOB} if there is a `log`. */
  readonly blob: string;
  /** Set if the merged parameters take the place of Δ. */
  readonly isCopy?: true;
  readonly log?: MergeLog;
}

/** No blob has this name, so a release that knows only a whole Δ reports a missing blob, and replays nothing wrong. */
export const NO_BLOB = '0'.repeat(64);

export const blobsOfMerge = (blob: string, log: MergeLog | undefined): readonly string[] =>
  log === undefined ? [blob] : log.slices.flat();
