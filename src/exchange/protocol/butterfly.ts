import { z } from 'zod';
import { NUMBER_CODECS, type NumberCodecName } from './codec-names.ts';
import { contentSchema } from './frame.ts';
import { contentHash, digest, HASH_PATTERN, hex } from './hash.ts';
import { fromBase64, KEY_PATTERN, SIGNATURE_PATTERN } from './identity.ts';

/**
 * Messages for the peer-to-peer all-reduce between islands (`outer.topology: butterfly`): a reduce-scatter, then an
 * all-gather. Islands fetch chunks from each other by hash; the coordinator assigns who fetches from whom.
 */

/** Maximum islands in one all-reduce. Each reduces one chunk of the fragment. */
export const MAX_CHUNKS = 256;

/** Upper bound on a chunk's sum of squares; exceeds that of 10^12 maximal float32 values. */
const MAX_SQUARES = 1e90;

const counter = z.int().min(0);
const fragment = z.int().min(0).max(999);
const hash = z.string().regex(HASH_PATTERN);
/** A 32-byte secret shared with authorized peers. The bearer token and the encryption key derive from it. */
const key = z.string().regex(KEY_PATTERN);
const port = z.int().min(1024).max(65_535);

export const peerAddressSchema = z.object({
  /** The peer's IP address; null means that it has the same address as the coordinator. */
  host: z.union([z.ipv4(), z.ipv6()]).nullable(),
  port,
  key,
});
export type PeerAddress = z.output<typeof peerAddressSchema>;

/** Island → coordinator: the island serves peers on this port. */
export const listensSchema = z.object({ kind: z.literal('listens'), port, key });
export type Listens = z.output<typeof listensSchema>;

/** Island → coordinator: describes an update that stays on the island until peers fetch its chunks. */
export const offerSchema = z.object({
  kind: z.literal('offer'),
  fragment,
  version: counter,
  round: counter,
  steps: counter,
  tokens: counter,
  codec: z.enum(NUMBER_CODECS),
  /** Each chunk's payload hash and sum of squares. The bound keeps the total finite. */
  chunks: z
    .array(z.object({ hash, squares: z.number().min(0).max(MAX_SQUARES) }))
    .min(1)
    .max(MAX_CHUNKS),
  /** The island's signature of these fields (`updateText`, with {@link offerHash}). */
  signature: z.string().regex(SIGNATURE_PATTERN),
});
export type Offer = z.output<typeof offerSchema>;

/** The hash of the chunk list, which the island signs. */
export const offerHash = (chunks: Offer['chunks']): Promise<string> =>
  contentHash(new TextEncoder().encode(JSON.stringify(chunks.map(({ hash, squares }) => [hash, squares]))));

/** Island → coordinator: peer-to-peer traffic since the island connected. Both peers count each transfer. */
export const exchangedSchema = z.object({
  kind: z.literal('exchanged'),
  sentBytes: z
    .int()
    .min(0)
    .max(2 ** 50),
  receivedBytes: z
    .int()
    .min(0)
    .max(2 ** 50),
});

/** Coordinator → island: reduce one chunk as Σ scale · part, in the given order. */
export const reduceSchema = z.object({
  kind: z.literal('reduce'),
  fragment,
  version: counter,
  chunk: counter,
  elements: z.int().min(1),
  codec: z.enum(NUMBER_CODECS),
  parts: z
    .array(z.object({ hash, squares: z.number().min(0), scale: z.number(), from: peerAddressSchema }))
    .min(1)
    .max(MAX_CHUNKS),
});
export type Reduce = z.output<typeof reduceSchema>;

/** The codec for reduced chunks sent to the coordinator. They have no error feedback, so it is at least 8-bit. */
export const sumCodecOf = (up: NumberCodecName): NumberCodecName =>
  up === 'f32' || up === 'f16' || up === 'bf16' ? up : 'int8';

/** Coordinator → island: all-gather a payload. Each piece is sent to one island, which serves the others. */
export const gatherSchema = z.object({
  kind: z.literal('gather'),
  content: contentSchema,
  bytes: z.int().min(0),
  hash,
  /** Length of every piece except the last. */
  pieceBytes: z.int().min(1),
  /** Set if peers already hold the payload as this fragment version in float32; pieces are then ranges of it. */
  held: z.object({ fragment, version: counter }).optional(),
  pieces: z
    .array(z.object({ hash, /** Null: the coordinator sends this piece. */ from: peerAddressSchema.nullable() }))
    .max(MAX_CHUNKS),
});
export type Gather = z.output<typeof gatherSchema>;

/** A range of a merged fragment version. */
export interface HeldPart {
  readonly fragment: number;
  readonly version: number;
  readonly begin: number;
  readonly end: number;
}

/** The URL path at which an island serves a piece. `held` identifies it if that island does not know its hash. */
export const piecePath = (name: string, held?: HeldPart): string =>
  `/v1/pieces/${name}${held === undefined ? '' : `?held=${held.fragment}.${held.version}.${held.begin}.${held.end}`}`;

const PIECE_PATH = /^\/v1\/pieces\/([0-9a-f]{64})(?:\?held=(\d{1,3})\.(\d{1,15})\.(\d{1,15})\.(\d{1,15}))?$/;

/** Parses a piece path; undefined if it is malformed. */
export function readPiecePath(
  path: string,
): { readonly name: string; readonly held: HeldPart | undefined } | undefined {
  const [, name, ...parts] = PIECE_PATH.exec(path) ?? [];
  if (name === undefined) return undefined;
  if (parts[0] === undefined) return { name, held: undefined };
  const [fragment, version, begin, end] = parts.map(Number) as [number, number, number, number];
  return { name, held: { fragment, version, begin, end } };
}

/** An all-zero piece that every island serves. The coordinator fetches it to test reachability. */
export const PROBE = { name: '0'.repeat(64), bytes: 32 } as const;

const text = (words: string): Uint8Array => new TextEncoder().encode(words);

/** The token that a peer must send to fetch pieces: `Authorization: Bearer TOKEN`. */
export const peerToken = async (key: string): Promise<string> => hex(await digest(text(`heliotrope asks\n${key}`)));

/**
 * Encrypts or decrypts part of a piece with AES-256-CTR. The counter is 8 bytes derived from the piece's name, followed
 * by the block number. Integrity is checked separately, by the piece's hash.
 *
 * @param offset the part's byte offset, a multiple of 16
 */
export async function cryptPiece(
  key: string,
  name: string,
  part: Uint8Array,
  offset = 0,
): Promise<Uint8Array<ArrayBuffer>> {
  const secret = await crypto.subtle.importKey('raw', fromBase64(key), 'AES-CTR', false, ['encrypt']);
  const counter = (await digest(text(`heliotrope piece\n${key}\n${name}`))).slice(0, 16);
  new DataView(counter.buffer).setBigUint64(8, BigInt(offset / 16));
  const bytes = part as Uint8Array<ArrayBuffer>;
  return new Uint8Array(await crypto.subtle.encrypt({ name: 'AES-CTR', counter, length: 64 }, secret, bytes));
}
