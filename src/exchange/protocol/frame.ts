import { z } from 'zod';
import { HelioError } from '../../util/errors.ts';
import type { StoredFloats } from '../../util/floats.ts';
import { CODEC_PATTERN, type CodecName } from './codec-names.ts';
import { statePartSchema } from './hand-over.ts';
import { HASH_PATTERN, PIECE_BYTES, PieceHasher } from './hash.ts';
import { SIGNATURE_PATTERN } from './identity.ts';
import { sumSessionSchema } from './relay.ts';
import { answerPartSchema } from './step-checks.ts';

/**
 * Binary frames for bulk data. Layout: "HELI", a version byte, three zero bytes, the header length (uint32,
 * little-endian), the header (UTF-8 JSON), then one piece of the payload. Large payloads span several frames in order,
 * so that control messages can be interleaved. Frames contain nothing receiver-specific: they are encoded once and can
 * be broadcast, relayed, and fetched by hash.
 */

const MAGIC = 0x494c4548; // "HELI" read as a little-endian uint32
const FRAME_VERSION = 2;
const PREFIX_BYTES = 12;
const MAX_HEADER_BYTES = 4_096;

export const MAX_FRAME_BYTES = PREFIX_BYTES + MAX_HEADER_BYTES + PIECE_BYTES;

/**
 * Granularity of short pieces (capability `short-pieces`). Slow links use short pieces so that control messages are not
 * blocked. Smaller pieces would cost the receiver more than the sender.
 */
export const SHORT_PIECE_BYTES = 16 * 1024;

/** Maximum number of partial transfers kept for resumption; also the most that a message can list. */
export const MAX_PARTIAL_TRANSFERS = 8;

const counter = z.int().min(0);

/**
 * parameters: the fragment's values, in codec f32.
 * update: a delta in the named codec. From an island it is base − local parameters (the pseudo-gradient); from the
 * coordinator it is new − previous global parameters.
 */
const form = z.enum(['parameters', 'update']);
const codec = z
  .string()
  .regex(CODEC_PATTERN)
  .transform((name) => name as CodecName);

const version = {
  fragment: counter,
  version: counter,
  /** The run's step at that merge. */
  runStep: counter,
};

/** Describes the payload of a transfer. Receiver-specific fields go in the preceding `place` message. */
export const contentSchema = z.discriminatedUnion('kind', [
  /** Island → coordinator: the island's update of a fragment, relative to the base `version`. */
  z.object({
    kind: z.literal('contribution'),
    fragment: counter,
    version: counter,
    /** Sequence number of this round of work on the fragment. Each round is merged at most once. */
    round: counter,
    steps: counter,
    tokens: counter,
    /** masked: a pseudo-gradient under secure aggregation, as integers modulo 2³² (`privacy/`), 4 bytes each. */
    form: z.enum([...form.options, 'masked']),
    codec,
    /** The island's signature of these fields and the payload hash (`updateText`). */
    signature: z.string().regex(SIGNATURE_PATTERN),
  }),
  statePartSchema,
  answerPartSchema,
  /** Island → coordinator: one reduced chunk of a merge. `missing` lists the indices of parts that did not arrive. */
  z.object({
    kind: z.literal('reduced'),
    fragment: counter,
    version: counter,
    chunk: counter,
    missing: z.array(counter).max(256),
  }),
  /** Coordinator → island: one piece of an all-gather (`butterfly.ts`). */
  z.object({ kind: z.literal('piece') }),
  /** Relay → coordinator: the requested weighted average of its islands' updates (`relay.ts`). */
  z.object({ kind: z.literal('sum'), fragment: counter, session: sumSessionSchema, codec }),
  /** Island → relay: mid-round progress. Relay → island: the region's average of it. */
  z.object({
    kind: z.literal('regional'),
    fragment: counter,
    version: counter,
    /** Which of the round's intermediate averages among a relay's islands this is. */
    part: counter,
    tokens: counter,
    codec,
  }),
  /** Coordinator → island: the result of a merge. */
  z.object({
    kind: z.literal('merged'),
    ...version,
    form,
    codec,
    /** The payload is empty, because it equals the island's own update with this hash (capability `hand-over`). */
    sameAs: z.string().regex(HASH_PATTERN).optional(),
  }),
  /** Coordinator → island: the current global fragment in float32, for a joining island. */
  z.object({ kind: z.literal('global'), ...version }),
  /** Coordinator → island: the run's data preprocessing as JSON: its tokenizer or table layout. */
  z.object({ kind: z.literal('preparation') }),
  /** Coordinator → island: the frozen base weights for adapter training, as a safetensors file. */
  z.object({ kind: z.literal('base') }),
]);
export type Content = z.output<typeof contentSchema>;

const headerSchema = z.object({
  content: contentSchema,
  totalBytes: z
    .int()
    .min(0)
    .max(2 ** 43),
  offset: counter,
  /** Hash of the whole payload (`hash.ts`). */
  hash: z.string().regex(HASH_PATTERN),
});
type Header = z.output<typeof headerSchema>;

export interface EncodedFragment {
  readonly form: 'parameters' | 'update';
  readonly codec: CodecName;
  readonly payload: Uint8Array<ArrayBuffer>;
}

/** A site's masked input to secure aggregation. */
export interface MaskedFragment {
  readonly form: 'masked';
  readonly codec: 'f32';
  readonly payload: Uint8Array<ArrayBuffer>;
}

/** Decodes an f32 payload. Throws HELIO-4004 if the length is not a multiple of 4. */
export function decodeFloats(payload: Uint8Array): Float32Array {
  if (payload.length % 4 !== 0) throw corruptFrame(`${payload.length} bytes is not a whole number of float32 values`);
  return new Float32Array(payload.slice().buffer);
}

export interface Transfer {
  readonly content: Content;
  /** Empty if the payload was assembled in a file; see `sink`. */
  readonly payload: Uint8Array<ArrayBuffer>;
  readonly sink?: Sink;
  /** The verified hash of the payload. */
  readonly hash: string;
}

/** Bytes to send: an array, or a large source that is read lazily, piece by piece. */
export interface Payload {
  readonly length: number;
  subarray(begin: number, end: number): Uint8Array;
}

/** Where a payload is assembled: an array, or a file. */
export interface Sink extends Payload {
  /** The file's path. */
  readonly file?: string;
  /** For a stored payload that need not be hashed again: the hash that the receiver itself computed earlier. */
  readonly verifiedHash?: string | undefined;
  /** For float32 values on disk: hands the complete array over to the caller. */
  takeFloats?(): StoredFloats;
  set(piece: Uint8Array, offset: number): void;
  /** Called once the complete payload is hashed: with its hash if that is the declared one, otherwise with null. */
  checked?(hash: string | null): void;
}

/** Limits and storage for incoming transfers. */
export interface Reception {
  /** Maximum payload size in bytes, fixed or by content. The function throws a HelioError for forbidden content. */
  readonly most: number | ((content: Content) => number);
  /** Called when a transfer starts. If it returns false, frames are discarded on arrival. Default: keep all. */
  readonly keeps?: (content: Content) => boolean;
  /** Allocates storage for a payload; default: memory. Throws a HelioError if there is no space. */
  readonly sink?: (content: Content, bytes: number) => Sink;
  /** Finds a stored base or paused model whose first `bytes` the sender has skipped. They are verified like a download. */
  readonly cachedBase?: (hash: string, bytes: number) => Sink | undefined;
}

/** A hashed payload, ready to send. */
export interface Packed {
  readonly content: Content;
  readonly payload: Payload;
  readonly hash: string;
  /** For a base model: the name under which an island lists its cached copy (`cached-base.ts`). */
  readonly cacheTag?: string;
  /** Pre-encoded frames from offset 0, shared between receivers. */
  readonly frames?: readonly Frame[];
}

/** Pre-encodes the frames of a payload that goes to many receivers. */
export const shared = (packed: Packed): Packed => ({ ...packed, frames: [...encodeFrames(packed)] });

/** Relabels a payload. Pre-encoded frames are dropped if the content differs, since their headers include it. */
export const sharedAs = (packed: Packed, content: Content): Packed =>
  JSON.stringify(packed.content) === JSON.stringify(content)
    ? packed
    : { content, payload: packed.payload, hash: packed.hash };

/**
 * Splits a payload into frames.
 *
 * @param from the byte offset to resume from
 * @param maxPieceBytes returns the limit for the next piece, a multiple of {@link SHORT_PIECE_BYTES}
 */
export function* encodeFrames(
  { content, payload, hash }: Packed,
  from = 0,
  maxPieceBytes: () => number = () => PIECE_BYTES,
): Generator<Frame> {
  let offset = from;
  do {
    const end = Math.min(payload.length, offset + maxPieceBytes(), wholePieces(offset) + PIECE_BYTES);
    const piece = payload.subarray(offset, end);
    const json = JSON.stringify({ content, totalBytes: payload.length, offset, hash } satisfies Header);
    const header = new TextEncoder().encode(json);
    const head = new Uint8Array(PREFIX_BYTES + header.length);
    const view = new DataView(head.buffer);
    view.setUint32(0, MAGIC, true);
    view.setUint8(4, FRAME_VERSION);
    view.setUint32(8, header.length, true);
    head.set(header, PREFIX_BYTES);
    yield { head, piece };
    offset = end;
  } while (offset < payload.length);
}

/** Rounds down to whole pieces. Only whole pieces are hashed, so transfers resume at these offsets. */
const wholePieces = (bytes: number): number => bytes - (bytes % PIECE_BYTES);

/** A frame as header and piece, to avoid copying the piece. */
export interface Frame {
  readonly head: Uint8Array;
  readonly piece: Uint8Array;
}

export function joined({ head, piece }: Frame): Uint8Array {
  const frame = new Uint8Array(head.length + piece.length);
  frame.set(head);
  frame.set(piece, head.length);
  return frame;
}

/** A partly or fully received payload that can be resumed after a disconnect. */
export interface PartialTransfer {
  readonly hash: string;
  /** The buffer or file in which the payload is assembled, allocated at its full length. */
  readonly payload: Sink;
  readonly received: number;
}

/** Maximum pieces waiting to be hashed before backpressure applies. The network can outpace hashing. */
const MAX_UNHASHED_PIECES = 16;

interface OpenTransfer extends PartialTransfer {
  /** Taken from the first frame, on which the transfer was admitted. Later frames cannot change it. */
  readonly content: Content;
  received: number;
  /** Undefined if the transfer is being discarded. */
  readonly hasher: PieceHasher | undefined;
  /** The whole payload is stored, and is known to have `hash`. */
  readonly isVerified?: boolean;
}
type KeptTransfer = OpenTransfer & { readonly hasher: PieceHasher };

/** Reassembles the frames of one connection into payloads, one transfer at a time, within size limits. */
export class FrameAssembler {
  readonly #reception: Reception;
  /** Partial transfers of this and earlier connections, kept until they are resumed or obsolete. */
  #beginnings: readonly PartialTransfer[] = [];
  #open: OpenTransfer | undefined;

  constructor(reception: Reception) {
    this.#reception = reception;
  }

  /** @param before partial transfers from earlier connections, which the peer may resume */
  resumeFrom(before: readonly PartialTransfer[]): void {
    this.#beginnings = before;
  }

  /** If hashing has fallen behind, a promise that resolves when it has caught up. */
  get lag(): Promise<void> | undefined {
    const hasher = this.#open?.hasher;
    return hasher !== undefined && hasher.open > MAX_UNHASHED_PIECES ? hasher.soFar() : undefined;
  }

  /** Partial transfers that the next connection can resume, newest last. */
  get beginnings(): readonly PartialTransfer[] {
    const open = this.#open;
    const received = wholePieces(open?.received ?? 0);
    const all =
      open?.hasher === undefined || received === 0 ? this.#beginnings : [...this.#beginnings, { ...open, received }];
    return all.slice(-MAX_PARTIAL_TRANSFERS);
  }

  /** The transfer in progress and the fraction received; undefined if it is being discarded. */
  get underway(): { readonly content: Content; readonly share: number } | undefined {
    const open = this.#open;
    if (open?.hasher === undefined) return undefined;
    return { content: open.content, share: open.received / open.payload.length };
  }

  /**
   * Adds the next frame. The last frame of a kept transfer returns a promise of the verified payload.
   *
   * @throws HelioError HELIO-4004 on a malformed, oversized or out-of-order frame; the promise rejects on a hash
   * mismatch
   */
  accept(frame: Uint8Array): Promise<Transfer> | undefined {
    const { header, piece } = parseFrame(frame);
    if (this.#open === undefined) this.#open = this.#begin(header);
    const open = this.#open;
    if (header.hash !== open.hash || header.offset !== open.received || header.totalBytes !== open.payload.length) {
      throw corruptFrame(
        `received offset ${header.offset} of ${header.hash.slice(0, 8)}, expected offset ${open.received} of ${open.hash.slice(0, 8)}`,
      );
    }
    if (open.received + piece.length > open.payload.length)
      throw corruptFrame('the payload is longer than its header declares');
    const [begin, end] = [open.received, open.received + piece.length];
    const isLast = end === open.payload.length;
    const whole = wholePieces(begin);
    if (end > whole + PIECE_BYTES) throw corruptFrame(`a piece of ${piece.length} bytes crosses a piece boundary`);
    const endsWhole = isLast || end === whole + PIECE_BYTES;
    if (!endsWhole && (piece.length === 0 || piece.length % SHORT_PIECE_BYTES !== 0))
      throw corruptFrame(`a piece of ${piece.length} bytes is too short and is not the last one`);
    open.payload.set(piece, begin);
    open.received = end;
    if (endsWhole && end > begin) open.hasher?.add(begin === whole ? piece : open.payload.subarray(whole, end));
    if (!isLast) return undefined;
    this.#open = undefined;
    if (!isKept(open)) return undefined;
    const { kind } = open.content;
    if (kind === 'merged' || kind === 'contribution') this.#beginnings = [];
    // Keep the large, immutable base weights, so that a disconnect during the join does not repeat the download.
    if (kind === 'base') this.#beginnings = [...this.#beginnings, open];
    return verified(open).catch((error: unknown) => {
      // A transfer with a wrong hash is not resumed.
      open.payload.checked?.(null);
      this.#beginnings = this.#beginnings.filter((beginning) => beginning !== open);
      throw error;
    });
  }

  #begin({ content, hash, totalBytes, offset }: Header): OpenTransfer {
    const { most, keeps, sink = inMemory, cachedBase } = this.#reception;
    const maxBytes = typeof most === 'number' ? most : most(content);
    if (totalBytes > maxBytes) throw corruptFrame(`it declares ${totalBytes} bytes, and the limit is ${maxBytes}`);
    const before = this.#beginnings.find((beginning) => beginning.hash === hash);
    if (keeps?.(content) === false) {
      // This transfer is discarded, but any earlier partial copy is kept in case the payload is needed later.
      const resumes = before?.payload.length === totalBytes && before.received === offset;
      return { content, hash, payload: discardingSink(totalBytes), received: resumes ? offset : 0, hasher: undefined };
    }
    const mayBeStored = content.kind === 'base' || content.kind === 'global';
    const isSkipped = mayBeStored && offset > 0 && (offset === totalBytes || offset === wholePieces(offset));
    const held = before?.received === offset ? before.payload : isSkipped ? cachedBase?.(hash, offset) : undefined;
    if (offset === 0 || held?.length !== totalBytes)
      return { content, hash, payload: sink(content, totalBytes), received: 0, hasher: new PieceHasher() };
    this.#beginnings = this.#beginnings.filter((beginning) => beginning !== before);
    const hasher = new PieceHasher();
    const isVerified = offset === totalBytes && held.verifiedHash === hash;
    if (!isVerified) hasher.addPrefix(held, offset);
    return { content, hash, payload: held, received: offset, hasher, isVerified };
  }
}

const isKept = (open: OpenTransfer): open is KeptTransfer => open.hasher !== undefined;

async function verified({ content, hash, payload, hasher, isVerified }: KeptTransfer): Promise<Transfer> {
  if (isVerified !== true && (await hasher.end()) !== hash) throw corruptFrame('the payload does not match its hash');
  payload.checked?.(hash);
  return payload instanceof Uint8Array
    ? { content, payload: payload as Uint8Array<ArrayBuffer>, hash }
    : { content, payload: new Uint8Array(0), sink: payload, hash };
}

const discardingSink = (length: number): Sink => ({ length, set() {}, subarray: () => new Uint8Array(0) });

function inMemory(_: Content, bytes: number): Sink {
  try {
    return new Uint8Array(bytes);
  } catch {
    throw corruptFrame(`not enough memory for ${bytes} bytes`);
  }
}

function parseFrame(frame: Uint8Array): { header: Header; piece: Uint8Array } {
  if (frame.length < PREFIX_BYTES || frame.length > MAX_FRAME_BYTES)
    throw corruptFrame(`its size of ${frame.length} bytes is invalid`);
  const view = new DataView(frame.buffer, frame.byteOffset, frame.byteLength);
  if (view.getUint32(0, true) !== MAGIC) throw corruptFrame('it does not begin with "HELI"');
  if (view.getUint8(4) !== FRAME_VERSION)
    throw corruptFrame(`it has version ${view.getUint8(4)}, not ${FRAME_VERSION}`);
  const headerBytes = view.getUint32(8, true);
  if (headerBytes > MAX_HEADER_BYTES || PREFIX_BYTES + headerBytes > frame.length) {
    throw corruptFrame(`its header length of ${headerBytes} bytes is invalid`);
  }
  let json: unknown;
  try {
    json = JSON.parse(
      new TextDecoder('utf-8', { fatal: true }).decode(frame.subarray(PREFIX_BYTES, PREFIX_BYTES + headerBytes)),
    );
  } catch {
    throw corruptFrame('its header is not JSON');
  }
  const result = headerSchema.safeParse(json);
  if (!result.success) throw corruptFrame(`its header is invalid at ${result.error.issues[0]!.path.join('.')}`);
  return { header: result.data, piece: frame.subarray(PREFIX_BYTES + headerBytes) };
}

const corruptFrame = (detail: string): HelioError =>
  new HelioError(
    'HELIO-4004',
    `A frame is corrupt: ${detail}.`,
    'The connection is closed; the island reconnects automatically.',
  );
