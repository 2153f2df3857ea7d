import { z } from 'zod';
import { CODEC_PATTERN, type CodecName, NUMBER_CODECS } from './codec-names.ts';
import { HASH_PATTERN } from './hash.ts';
import { SIGNATURE_PATTERN } from './identity.ts';

/**
 * Relay messages. A relay sits between the coordinator and the islands of a region. It forwards each island's control
 * messages unchanged on a separate connection, so the coordinator still authenticates every island. Tensors are
 * aggregated: the relay downloads each payload once and uploads one average for the region.
 */

const counter = z.int().min(0);
const fragment = z.int().min(0).max(999);
const hash = z.string().regex(HASH_PATTERN);

/** Proves that a connection was opened by an authenticated relay. */
export const tokenSchema = z.string().regex(/^[A-Za-z0-9_-]{43}$/);

/** Identifies one request for a merge's regional averages: the fragment version and a timestamp. */
export const sumSessionSchema = z.string().regex(/^[0-9]{1,16}-[0-9]{1,16}$/);

/** An update held by a relay: the fields that its island signed, and its norm (`length`) as measured by the relay. */
export const relayedUpdateSchema = z.object({
  fragment,
  version: counter,
  round: counter,
  steps: counter,
  tokens: counter,
  form: z.enum(['parameters', 'update']),
  codec: z
    .string()
    .regex(CODEC_PATTERN)
    .transform((name) => name as CodecName),
  signature: z.string().regex(SIGNATURE_PATTERN),
  hash,
  length: z.number().min(0),
});

/** Interval of a relay's link reports, which start once a transfer has lasted this long. */
export const LINK_REPORT_INTERVAL_MS = 500;

/** The link between an island and its relay, which the coordinator cannot observe. Rates are null until measured. */
export const relayedLinkSchema = z.object({
  upBitsPerS: z.number().min(1).nullable(),
  downBitsPerS: z.number().min(1).nullable(),
  /** Duration of the island's current download; 0 if there is none. */
  receivingMs: z.number().min(0),
  /** Progress of the island's current upload. */
  arriving: z.object({ fragment, share: z.number().min(0).max(1) }).nullable(),
});
export type RelayedLink = z.output<typeof relayedLinkSchema>;

/** WebSocket close code for a directly connected island whose relay is back. It retries from its first address. */
export const RELAY_IS_BACK = 4_001;

/** The codec of mid-round averages within a region. */
export const REGIONAL_CODEC = 'int8';

/** Maximum regional averages per round. */
export const MAX_REGION_MERGES = 100;

/** Maximum islands per relay; equal to the number of islands that a run tracks. */
const MAX_MEMBERS = 32_000;

export const sumRequestSchema = z.object({
  fragment,
  session: sumSessionSchema,
  /** Set if the relay has a slow uplink. Default: the run's codec. */
  codec: z.enum(NUMBER_CODECS).optional(),
  members: z
    .array(z.object({ island: z.string().max(63), hash, weight: z.number().positive() }))
    .min(1)
    .max(MAX_MEMBERS),
});
export type SumRequest = z.output<typeof sumRequestSchema>;
