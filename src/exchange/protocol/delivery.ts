import { z } from 'zod';

/**
 * HTTP delivery of a run's data: each island's shard and the validation set, already tokenized or encoded as numbers.
 * Arrays are sent in gzipped pieces, addressed by the SHA-256 of their uncompressed content, so cached pieces stay
 * valid when another host takes over.
 */

/** Base path of data requests, relative to the address that the island joined. */
export const DATA_PATH = '/v1/data';
/** The two indexes, at `PATH/PART`. Pieces are at `PATH/pieces/HASH`. */
export const PARTS = ['training', 'held-out'] as const;
export type DataSplit = (typeof PARTS)[number];

/** Maximum uncompressed size of a piece. */
export const DATA_PIECE_BYTES = 128 * 1024;
/** Allows for gzip's overhead on incompressible data. */
export const MAX_PACKED_BYTES = DATA_PIECE_BYTES + 1024;
/** Fits the index of the largest supported shard, about 130 GB. */
export const MAX_INDEX_BYTES = 72 * 2 ** 20;
const MAX_PIECES = 2 ** 20;

/** A public file and its hash. */
const webFileSchema = z.object({
  url: z.string().max(2_048).startsWith('https://'),
  sha256: z.string().regex(/^[0-9a-f]{64}$/),
});
export type WebFile = z.output<typeof webFileSchema>;

/** The part of the welcome message that tells an island where its data are. */
export const dataOfferSchema = z.discriminatedUnion('kind', [
  /** The host serves the data. `token` authorizes this island's downloads for as long as it is in the run. */
  z.object({
    kind: z.literal('delivered'),
    path: z.string().regex(/^(\/[A-Za-z0-9._-]{1,100}){1,8}$/),
    token: z.string().regex(/^[A-Za-z0-9._~+/-]{16,256}$/),
    /** Public URLs of all files in `job.data`, in order. An island may download these instead. */
    files: z.array(webFileSchema).min(1).max(1_000).optional(),
  }),
  /** Data stay with their owners: each island trains on its own files. */
  z.object({ kind: z.literal('private') }),
]);
export type DataOffer = z.output<typeof dataOfferSchema>;

export const BYTES_OF = { u8: 1, u16: 2, u32: 4, f32: 4, f64: 8 } as const;

/** A little-endian array, split into pieces of `pieceLength` elements. The last piece may be shorter. */
const arraySchema = z
  .object({
    type: z.enum(['u8', 'u16', 'u32', 'f32', 'f64']),
    length: z.int().min(0).max(Number.MAX_SAFE_INTEGER),
    pieceLength: z.int().min(1),
    pieces: z.array(z.string().regex(/^[0-9a-f]{64}$/)).max(MAX_PIECES),
  })
  .refine(
    ({ type, length, pieceLength, pieces }) =>
      pieces.length === Math.ceil(length / pieceLength) && pieceLength * BYTES_OF[type] <= DATA_PIECE_BYTES,
    'the piece count or size does not match the array length',
  );
export type PieceArray = z.output<typeof arraySchema>;

const size = z
  .int()
  .min(1)
  .max(2 ** 31);

/** The rows that one optimizer step reads. A preference pair is two rows. */
export const rowsPerStep = ({ batch, dpo }: { readonly batch: number; readonly dpo?: unknown }): number =>
  dpo === undefined ? batch : 2 * batch;

/** Tokens of one block of streamed text, unless a single row or preference pair has more. */
export const MAX_BLOCK_TOKENS = 2 ** 16;

/**
 * The `training` index of streamed text (capability `stream`). The shard is an endless sequence of shuffled rows of
 * `context + 1` tokens, which an island reads in order. `PATH/blocks/NUMBER` returns `rowsPerBlock` of them, gzipped.
 */
export const streamIndexSchema = z.object({
  kind: z.literal('stream'),
  vocabularySize: size,
  /** The integer type of token ids. A token whose highest bit is set is masked in the loss. */
  type: z.enum(['u16', 'u32']),
  rowsPerBlock: z.int().min(1).max(MAX_BLOCK_TOKENS),
});
export type StreamIndex = z.output<typeof streamIndexSchema>;

/** The numbers in one stored example: its features, then its class or targets. */
export const exampleLengthOf = (index: {
  readonly shape: readonly number[];
  readonly outputs: number;
  readonly numeric: boolean;
}): number => index.shape.reduce((product, d) => product * d, 1) + (index.numeric ? index.outputs : 1);

/** True if the host also answers a {@link RowRequest} for these data. */
const servesRows = z.boolean().optional();

export const shardIndexSchema = z.discriminatedUnion('kind', [
  z.object({
    kind: z.literal('text'),
    vocabularySize: size,
    /** Token ids. The highest bit masks a token in the loss. */
    tokens: arraySchema,
    /** Start offset of each document; null if documents are packed (`data.packing`). */
    documents: arraySchema.nullable(),
    servesRows,
  }),
  z
    .object({
      kind: z.literal('examples'),
      /** Shape of one example. `outputs` is the number of classes or regression targets. */
      shape: z.array(size).min(1).max(4),
      outputs: size,
      /** True for regression: each row ends with `outputs` targets. Otherwise it ends with the class. */
      numeric: z.boolean(),
      /** Row-major. Type u8 holds pixels, to be divided by 255 and then scaled. Other types are already scaled. */
      rows: arraySchema,
      servesRows,
      scaling: z
        .object({ mean: z.array(z.number()).max(2 ** 20), deviation: z.array(z.number()).max(2 ** 20) })
        .nullable(),
    })
    .refine(
      (index) => index.rows.length % exampleLengthOf(index) === 0,
      'the array length is not a multiple of the row length',
    ),
]);
export type ShardIndex = z.output<typeof shardIndexSchema>;

/**
 * `PATH/rows/SEED/FIRST/COUNT`: consecutive rows of the training order with that seed, which continues over all epochs.
 * The gzipped response holds the length of each row as u32, then the rows. A row is a window of packed text, a record
 * truncated to `context + 1` tokens, or an example.
 */
export interface RowRequest {
  readonly seed: number;
  readonly first: number;
  readonly count: number;
}

/** @param route a path below the data offer's path @returns undefined if it is no request for rows */
export function rowRequestOf(route: string): RowRequest | undefined {
  const match = /^rows\/(\d{1,16})\/(\d{1,15})\/([1-9]\d{0,8})$/.exec(route);
  return match === null ? undefined : { seed: Number(match[1]), first: Number(match[2]), count: Number(match[3]) };
}

/** Limits of one {@link RowRequest}. A single row may have more bytes. */
const MAX_REQUEST = { rows: 4_096, bytes: 256 * 1024 };

export interface RowShape {
  readonly type: PieceArray['type'];
  /** Elements of the longest row. */
  readonly maxLength: number;
  /** Its uncompressed size in a response. */
  readonly maxBytes: number;
  /** The most rows of one request. */
  readonly maxRows: number;
}

export function rowShapeOf(index: ShardIndex, context: number): RowShape {
  const [{ type }, maxLength] =
    index.kind === 'text' ? [index.tokens, context + 1] : [index.rows, exampleLengthOf(index)];
  const maxBytes = BYTES_OF.u32 + maxLength * BYTES_OF[type];
  const maxRows = Math.max(1, Math.min(MAX_REQUEST.rows, Math.floor(MAX_REQUEST.bytes / maxBytes)));
  return { type, maxLength, maxBytes, maxRows };
}
