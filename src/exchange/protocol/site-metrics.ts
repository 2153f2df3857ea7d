import { z } from 'zod';

/** A federation site's metrics of the final model on its held-out examples. No value belongs to one example. */

/** A site with fewer held-out examples reports nothing: its totals would describe single examples. */
export const MIN_REPORTED_EXAMPLES = 10;
/** These limits keep a report well within the size limit of a message. */
const MAX_REPORTED_OUTPUTS = 1_024;
const MAX_REPORTED_CELLS = 16_384;

const label = z.int().min(0).max(MAX_REPORTED_OUTPUTS);
const amount = z.number().min(0).max(1e30);

const classesSchema = z.object({
  task: z.literal('classification'),
  /** The cells of the confusion matrix that are not zero: [true class, predicted class, examples]. */
  confusion: z.array(z.tuple([label, label, z.int().min(1).max(1e9)])).max(MAX_REPORTED_CELLS),
  /** Each class against the rest; null if all or none of the examples have that class. */
  auc: z.array(z.number().min(0).max(1).nullable()).max(MAX_REPORTED_OUTPUTS),
});

export const siteMetricsSchema = z.discriminatedUnion('task', [
  classesSchema,
  /** Each label is a classification with the classes absent and present. */
  z.object({ task: z.literal('multi-label'), labels: z.array(classesSchema).max(MAX_REPORTED_OUTPUTS) }),
  z.object({
    task: z.literal('regression'),
    /** Sums over the examples, in standardized units. `squaredDeviation` is from the mean of the site's targets. */
    targets: z
      .array(z.object({ squaredError: amount, absoluteError: amount, squaredDeviation: amount }))
      .max(MAX_REPORTED_OUTPUTS),
  }),
]);
export type SiteMetrics = z.output<typeof siteMetricsSchema>;
