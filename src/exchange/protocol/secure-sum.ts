import { z } from 'zod';
import { HASH_PATTERN } from './hash.ts';
import { KEY_PATTERN, SIGNATURE_PATTERN } from './identity.ts';

/** Messages and signed texts of secure aggregation. `privacy/` implements the cryptography. */

/** Maximum sites per sum, so that a committee member's request fits in one message. */
export const MAX_SUM_SITES = 2_000;

/** Up to this many sites, every pair shares a mask. In larger sums only neighbors in a sparse graph do. */
export const MAX_COMPLETE_SITES = 128;

/** Committee size (the sites that hold secret shares) while every pair of sites shares a mask. */
export const MAX_COMMITTEE = 10;

/** Maximum seeds per site: its self-mask, plus one per neighbor in the largest sum. */
export const MAX_SEEDS = 177;

/** Maximum bytes of a committee member's reply per message. */
export const ANSWER_PART_BYTES = 256 * 1024;

/** `all`: every site holds shares (up to {@link MAX_COMPLETE_SITES}). Otherwise the sum's hash selects a committee. */
export type ShareHolders = 'all';

/** Size of a mask seed, of a secret share of it, and of its hash. */
export const SEED_BYTES = 32;

/** An island's public X25519 key (RFC 7748), signed by its identity so that the coordinator cannot substitute it. */
export const maskingKeySchema = z.object({
  masking: z.string().regex(KEY_PATTERN),
  signature: z.string().regex(SIGNATURE_PATTERN),
});
export type MaskingKey = z.output<typeof maskingKeySchema>;

export const siteSchema = z.object({
  island: z.string().regex(/^[a-z0-9][a-z0-9-]{0,62}$/),
  key: z.string().regex(KEY_PATTERN),
  ...maskingKeySchema.shape,
});
export type Site = z.output<typeof siteSchema>;

/** Identifies one attempt at one merge; unique within a run. */
export const sessionSchema = z.string().regex(/^[0-9a-z-]{1,64}$/);

/** The most numbers in a masked validation result: the metrics of 125 classes. */
export const MAX_SCORES = 16_000;

/** A secure sum of validation scores (`privacy/secure-sum/scores.ts`). */
export const scoreSumSchema = z.object({
  session: sessionSchema,
  sites: z.array(siteSchema).max(MAX_SUM_SITES),
  length: z.int().min(1).max(MAX_SCORES),
});
export type ScoreSum = z.output<typeof scoreSumSchema>;

export const sumSchema = z.object({
  session: sessionSchema,
  /** All invited sites, in the same order for every site. */
  sites: z.array(siteSchema).max(MAX_SUM_SITES),
  /** The tokens of a full round. A site's weight is its tokens divided by this, at most 1. */
  wholeWeight: z.number().positive(),
  /**
   * Set if all sites reported their examples. `wholeWeight` then counts steps instead of tokens, and each site
   * multiplies its weight by `secureShare` (`outer/example-weights.ts`).
   */
  wholeExamples: z.number().positive().optional(),
  /** The current clipping norm relative to the initial one; default 1. */
  clipScale: z.number().min(1e-6).max(1e6).optional(),
});
export type Sum = z.output<typeof sumSchema>;

/** A base64url string of at most `maxBytes` bytes. */
export const bytesSchema = (maxBytes: number) =>
  z
    .string()
    .regex(/^[A-Za-z0-9_-]*$/)
    .max(Math.ceil((4 * maxBytes) / 3));

/** A site whose update is in the sum: its index in `sites`, and the round that it uploaded. */
export interface Contributor {
  readonly site: number;
  readonly round: number;
}

/** A contributor's signed step count (`updateText`). It stops the host from padding a sum with barely trained sites. */
export const signedWorkSchema = z.object({
  version: z.int().min(0),
  steps: z.int().min(0),
  tokens: z.int().min(0),
  hash: z.string().regex(HASH_PATTERN),
  signature: z.string().regex(SIGNATURE_PATTERN),
});
export type SignedWork = z.output<typeof signedWorkSchema>;

/** An update with less than this fraction of the largest step count is too small to hide other updates. */
const MIN_STEP_FRACTION = 1 / 8;

/**
 * Counts the updates that are large enough to hide each other. A near-zero update adds no privacy.
 *
 * @param steps the step count of each contributor
 * @param innerSteps steps of a full round; caps the reference, so that an inflated claim cannot disqualify the others
 */
export function countHiding(steps: readonly number[], innerSteps: number): number {
  const maxSteps = Math.min(innerSteps, Math.max(...steps));
  return steps.filter((own) => own > 0 && own >= MIN_STEP_FRACTION * maxSteps).length;
}

/** The steps that changed an update. A site whose DP-SGD budget is spent takes empty steps, which hide nobody. */
export const trainedSteps = ({ steps, tokens }: { readonly steps: number; readonly tokens: number }): number =>
  tokens > 0 ? steps : 0;

export const maskingKeyText = (run: string, island: string, masking: string): string =>
  `heliotrope masking key\n${run}\n${island}\n${masking}`;

/** The text that describes a sum. Every mask and encrypted share is bound to its hash. */
export const sumText = (
  run: string,
  fragment: number,
  version: number,
  { session, sites, wholeWeight, wholeExamples, clipScale }: Sum,
  holders?: ShareHolders | undefined,
): string =>
  `heliotrope sum\n${JSON.stringify([
    run,
    fragment,
    version,
    session,
    wholeWeight,
    sites.map(({ island, key, masking }) => [island, key, masking]),
    ...(holders === undefined ? [] : [holders]),
    ...(clipScale === undefined ? [] : [clipScale]),
    // A host that sent this to all sites but one would give that site's update almost all the weight.
    ...(wholeExamples === undefined ? [] : ['wholeExamples', wholeExamples]),
  ])}`;

const listText = (run: string, fragment: number, session: string, contributors: readonly Contributor[]): string =>
  JSON.stringify([run, fragment, session, contributors.map(({ site, round }) => [site, round])]);

/** The text that the host signs to request unmasking. It commits the host to one contributor list. */
export const unmaskText = (...list: Parameters<typeof listText>): string => `heliotrope unmask\n${listText(...list)}`;

/** The text that a site signs to confirm that it has seen no other list or sum for the same work. */
export const witnessText = (...list: Parameters<typeof listText>): string => `heliotrope witness\n${listText(...list)}`;

/** A site's index and its signature of the contributor list. */
export const witnessSchema = z.object({ site: z.int().min(0), signature: z.string().regex(SIGNATURE_PATTERN) });
export type Witness = z.output<typeof witnessSchema>;
