import { z } from 'zod';
import { CODEC_PATTERN, type CodecName, NUMBER_CODECS } from './codec-names.ts';
import { HASH_PATTERN } from './hash.ts';
import { SIGNATURE_PATTERN } from './identity.ts';

/**
 * A relay stands between a coordinator and the islands of a region. Every island keeps a connection of its own to the coordinator, which the relay passes on
 * word by word: so the coordinator knows each by its key. Only tensors go another way: the relay is sent each once, and hands in one average for all.
 */

const counter = z.int().min(0);
const fragment = z.int().min(0).max(999);
const hash = z.string().regex(HASH_PATTERN);

/** What a relay shows to prove that a connection is one that it opened. */
export const tokenSchema = z.string().regex(/^[A-Za-z0-9_-]{43}$/);

/** Names one request for the sums of a merge: the fragment's version, and when. */
export const sumSessionSchema = z.string().regex(/^[0-9]{1,16}-[0-9]{1,16}$/);

/** A contribution that lies at a relay: all that its island has signed, and its length as the relay measured it. */
export const handedInSchema = z.object({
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
export type HandedInThrough = z.output<typeof handedInSchema>;

/** A relay tells of an island's link so often, once a transfer has taken so long. */
export const TELLING_MS = 500;

/** The link between an island and its relay, which the coordinator cannot see. Rates are null while no transfer has told. */
export const relayedLinkSchema = z.object({
  upBitsPerS: z.number().min(1).nullable(),
  downBitsPerS: z.number().min(1).nullable(),
  /** For how long the island has been receiving; 0 when it has all. */
  receivingMs: z.number().min(0),
  /** How much has come of the contribution that it is sending. */
  arriving: z.object({ fragment, share: z.number().min(0).max(1) }).nullable(),
});
export type RelayedLink = z.output<typeof relayedLinkSchema>;

/** With this code the coordinator ends a connection whose island came through a relay before: that relay is back, and the island begins again with the first address of its link. */
export const RELAY_IS_BACK = 4_001;

/** In which islands of a region tell each other how far they have come. */
export const REGIONAL_CODEC = 'int8';

/** Averages of a region in one round. */
export const MOST_REGION_MERGES = 100;

/** Islands that one relay may have: as many as a run remembers. */
const MAX_MEMBERS = 32_000;

export const sumRequestSchema = z.object({
  fragment,
  session: sumSessionSchema,
  /** Where the relay's uplink is thin; left out: the run's own. */
  codec: z.enum(NUMBER_CODECS).optional(),
  members: z
    .array(z.object({ island: z.string().max(63), hash, weight: z.number().positive() }))
    .min(1)
    .max(MAX_MEMBERS),
});
export type SumRequest = z.output<typeof sumRequestSchema>;
