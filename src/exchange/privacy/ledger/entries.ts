/**
 * The entries of a site's privacy ledger (docs/guides/federation-site.md#privacy-ledger). This is a stored
 * format. `data` has a data set's paths and hashes, and a release's `data` is the `id` of such an
 * entry. The releases are further DP-SGD `steps`, a `round` of site-level DP, an `answer` with `steps` noisy statistics,
 * and a `plain` run or query without noise.
 */
import { z } from 'zod';

const entry = { id: z.string().min(1), atS: z.number().min(0).max(1e12) };
/** Something that left the site: in which run, signed by which key, and computed from which data set. */
const release = { ...entry, run: z.string(), key: z.string(), data: z.string() };
const noise = z.number().positive();
const hashes = z.string().regex(/^[0-9a-f]*$/);

export const entrySchema = z.discriminatedUnion('kind', [
  z.object({ ...entry, kind: z.literal('data'), paths: z.array(z.string()), rows: hashes, columns: hashes }),
  z.object({ ...release, kind: z.literal('steps'), noise, rate: z.number().min(0).max(1), steps: z.int().min(0) }),
  z.object({
    ...release,
    kind: z.literal('round'),
    round: z.int().min(0),
    noise,
    /** The update was trained with DP-SGD, whose `steps` entries already bound what it reveals about a row. */
    hasStepNoise: z.boolean().optional(),
  }),
  z.object({
    ...release,
    kind: z.literal('answer'),
    noise,
    steps: z.int().min(1),
    /** Hash of the query and its exact answer, and the seed of the noise: answering again repeats the same values. */
    digest: hashes,
    seed: hashes.length(64),
  }),
  z.object({ ...release, kind: z.literal('plain') }),
  z.object({
    ...entry,
    kind: z.literal('cap'),
    /** The latest cap per data set holds. Null means every data set. */
    data: z.string().nullable(),
    /** Null lifts the cap. */
    epsilon: z.number().min(0).nullable(),
    delta: z.number().positive().lt(1),
  }),
]);

export type LedgerEntry = z.output<typeof entrySchema>;
export type Release = Extract<LedgerEntry, { readonly run: string }>;
export type CapEntry = Extract<LedgerEntry, { readonly kind: 'cap' }>;

/** A limit on the privacy loss of one row, over all runs. */
export interface Cap {
  readonly epsilon: number;
  readonly delta: number;
}

/** The δ at which totals are shown and capped, unless the site chooses another. */
export const DEFAULT_DELTA = 1e-5;
