import { z } from 'zod';
import type { Evaluation } from './evaluation-state.ts';

/** Model quality on each federation site's own data, since a mean would hide poor sites. Self-reported, unverified. */

export const siteResultSchema = z.object({
  /** Nats per example; for regression, the mean squared error divided by the target's variance. */
  loss: z.number(),
  examples: z.int().min(0),
  /** For classifiers only. */
  accuracy: z.number().nullable(),
});
export type SiteResult = z.output<typeof siteResultSchema>;

export const siteQualitySchema = z.object({
  /** The site's validation result for the initial model; null for a site that joined later. */
  before: siteResultSchema.nullable(),
  last: siteResultSchema,
});
export type SiteQuality = z.output<typeof siteQualitySchema>;

export type MeasuredSite = SiteResult & { readonly island: string };

export const withSiteResult = (
  known: SiteQuality | undefined,
  { loss, examples, accuracy }: SiteResult,
  label: Evaluation['label'],
): SiteQuality => {
  const last = { loss, examples, accuracy };
  return { before: label === 'before' ? last : (known?.before ?? null), last };
};
