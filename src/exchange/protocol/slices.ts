import { z } from 'zod';
import { NUMBER_CODECS } from './codec-names.ts';
import { contentSchema } from './frame.ts';
import { digest, HASH_PATTERN, hex } from './hash.ts';
import { SIGNATURE_PATTERN } from './identity.ts';

/**
 * The sliced exchange (capability `slices`, and `manifest.sliceElements`). The WebSocket carries URLs and hashes, and
 * the slices travel by HTTP over parallel connections. Each slice is encoded on its own, and named by its SHA-256.
 *
 * ```text
 * → upload-begin   ← upload-urls   PUT, → upload-slice (each slice)   → upload-end
 * ← download-begin   ← download-slice, GET (each slice)   → download-end
 * ```
 */

export const MAX_SLICES = 4_096;

/** Concurrent requests per island that the host's own port accepts. Further ones get HTTP 429. */
export const MAX_SLICE_REQUESTS = 256;

export const SLICES_PATH = '/v1/slices';

const counter = z.int().min(0);
const fragment = z.int().min(0).max(999);
const hash = z.string().regex(HASH_PATTERN);
const slice = counter.max(MAX_SLICES - 1);
/** The island's random name for one encoding of an update. */
const upload = z.string().regex(/^[A-Za-z0-9_-]{8,32}$/);
/** A path on the host, to append to its base URL, or the presigned URL of an object in a bucket. */
const url = z
  .string()
  .max(4_000)
  .regex(/^(\/[^/\\]|https?:\/\/)/);

/** The time during which at least one request of the transfer was open. The host derives the bandwidth from it. */
const busyMs = z.number().min(0).optional();

const uploadBeginSchema = z.object({
  kind: z.literal('upload-begin'),
  upload,
  fragment,
  version: counter,
  round: counter,
  steps: counter,
  tokens: counter,
  form: z.enum(['parameters', 'update']),
  codec: z.enum(NUMBER_CODECS),
});
export type UploadBegin = z.output<typeof uploadBeginSchema>;

export const sliceIslandSchemas = [
  /** Answers a `pull`, before encoding. Repeated with the same `upload`, it renews the URLs or resumes that upload. */
  uploadBeginSchema,
  /** The PUT of this slice has succeeded. */
  z.object({ kind: z.literal('upload-slice'), upload, slice, hash }),
  /** Follows the last slice: the signature of `updateText`, with the fields of `upload-begin` and {@link slicesHash}. */
  z.object({ kind: z.literal('upload-end'), upload, signature: z.string().regex(SIGNATURE_PATTERN), busyMs }),
  /** The island has all slices, of which it fetched `bytes`. Their URLs expire. */
  z.object({ kind: z.literal('download-end'), download: counter, bytes: counter, busyMs }),
] as const;

export const sliceCoordinatorSchemas = [
  /** One URL per slice; null for a slice that the host has. An empty list, at any time, cancels the upload. */
  z.object({ kind: z.literal('upload-urls'), upload, urls: z.array(url.nullable()).max(MAX_SLICES) }),
  /** Replaces a `merged` or `global` transfer, in the same position among the messages. */
  z.object({ kind: z.literal('download-begin'), download: counter, content: contentSchema }),
  /** A slice is ready. Each slice is announced once, in any order. */
  z.object({ kind: z.literal('download-slice'), download: counter, slice, url, hash }),
] as const;

export const sliceHash = async (bytes: Uint8Array): Promise<string> => hex(await digest(bytes));

/** The hash that an island signs for a sliced update, from the hashes of its slices in order. */
export const slicesHash = (hashes: readonly string[]): Promise<string> =>
  sliceHash(new TextEncoder().encode(['heliotrope slices', ...hashes].join('\n')));
