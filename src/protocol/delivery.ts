import { z } from 'zod';

/**
 * The run's data, as a coordinator delivers them over HTTP: each island's shard, and what is held out, as numbers that need no tokenizer and no table to be read.
 * Numbers travel in pieces, packed by gzip, and are called by the SHA-256 of what is in them: so whoever has a piece never asks for it again, whichever host has packed it.
 */

/** Where islands ask, below the address at which they joined. */
export const DATA_PATH = '/v1/data';
/** The two indexes, and where pieces are: `PATH/pieces/HASH`. */
export const PARTS = ['training', 'held-out'] as const;
export type Part = (typeof PARTS)[number];

/** Bytes of a piece before it is packed; no piece has more. */
export const DATA_PIECE_BYTES = 128 * 1024;
/** What gzip may add to numbers that it cannot make smaller. */
export const MAX_PACKED_BYTES = DATA_PIECE_BYTES + 1024;
/** An index of the largest shard that is delivered: about 130 GB. */
export const MAX_INDEX_BYTES = 72 * 2 ** 20;
const MAX_PIECES = 2 ** 20;

/** A file that anybody can fetch, and what is in it. */
const webFileSchema = z.object({
  url: z.string().max(2_048).startsWith('https://'),
  sha256: z.string().regex(/^[0-9a-f]{64}$/),
});
export type WebFile = z.output<typeof webFileSchema>;

/** Where an island's data are: what its welcome says. */
export const dataOfferSchema = z.discriminatedUnion('kind', [
  /** `token` is this island's alone, and good for as long as it may take part. */
  z.object({
    kind: z.literal('delivered'),
    path: z.string().regex(/^(\/[A-Za-z0-9._-]{1,100}){1,8}$/),
    token: z.string().regex(/^[A-Za-z0-9._~+/-]{16,256}$/),
    /** The same data as files of the web, for islands that would rather read those: all that `job.data` names, in that order. */
    files: z.array(webFileSchema).min(1).max(1_000).optional(),
  }),
  /** They stay with their owners: each island trains on files of its own. */
  z.object({ kind: z.literal('private') }),
]);
export type DataOffer = z.output<typeof dataOfferSchema>;

export const BYTES_OF = { u8: 1, u16: 2, u32: 4, f32: 4, f64: 8 } as const;

/** Numbers end to end, little-endian, cut into pieces of `pieceLength` numbers; the last one may have fewer. */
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
    'its pieces do not make up its length',
  );
export type PieceArray = z.output<typeof arraySchema>;

const size = z
  .int()
  .min(1)
  .max(2 ** 31);

/** Tokens of one block of streamed text, unless a single row has more. */
export const MAX_BLOCK_TOKENS = 2 ** 16;

/**
 * The `training` index of streamed text (capability `stream`). The shard is an endless sequence of shuffled rows of
 * `context + 1` tokens, which an island reads in order. `PATH/blocks/NUMBER` returns `rowsPerBlock` of them, gzipped.
 */
export const streamIndexSchema = z.object({
  kind: z.literal('stream'),
  vocabularySize: size,
  /** The highest bit of a token masks it in the loss. */
  type: z.enum(['u16', 'u32']),
  rowsPerBlock: z.int().min(1).max(MAX_BLOCK_TOKENS),
});
export type StreamIndex = z.output<typeof streamIndexSchema>;

export const shardIndexSchema = z.discriminatedUnion('kind', [
  z.object({
    kind: z.literal('text'),
    vocabularySize: size,
    /** Token ids; the highest bit marks one that the model is not trained to say. */
    tokens: arraySchema,
    /** Where each document begins; null where the run joins them end to end (`data.packing`). */
    documents: arraySchema.nullable(),
  }),
  z
    .object({
      kind: z.literal('examples'),
      /** Of one example, and how many classes or numbers there are to predict. */
      shape: z.array(size).min(1).max(4),
      outputs: size,
      /** Whether numbers are to be predicted: `outputs` of them end a row. Otherwise its last number is the class. */
      numeric: z.boolean(),
      /** Row after row. Bytes are pixels: divided by 255, then scaled. Others are scaled already. */
      rows: arraySchema,
      scaling: z
        .object({ mean: z.array(z.number()).max(2 ** 20), deviation: z.array(z.number()).max(2 ** 20) })
        .nullable(),
    })
    .refine(
      ({ shape, outputs, numeric, rows }) =>
        rows.length % (shape.reduce((product, d) => product * d, 1) + (numeric ? outputs : 1)) === 0,
      'its rows do not make up its length',
    ),
]);
export type ShardIndex = z.output<typeof shardIndexSchema>;
