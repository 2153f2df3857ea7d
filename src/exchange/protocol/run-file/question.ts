import { z } from 'zod';
import { count } from './numbers.ts';

/** The `question` section of a run file: a federated analytics query over the tables of all sites. */

const bound = z.number().min(-1e12).max(1e12);

const numberColumn = z
  .strictObject({
    range: z
      .tuple([bound, bound])
      .refine(([low, high]) => low < high, 'must be [min, max] with min below max')
      .describe('Range [min, max] of the values. Values outside it are clipped and counted.'),
    mean: z.boolean().default(true).describe('Compute the mean.'),
    deviation: z.boolean().optional().describe('Compute the standard deviation. Default: same as mean.'),
    bins: count(1_000)
      .optional()
      .describe('Number of equal-width histogram bins. Quantiles are estimated from the histogram.'),
    quantiles: z
      .array(z.number().gt(0).lt(1))
      .min(1)
      .max(20)
      .optional()
      .describe('Quantiles to report; their precision is the bin width. Default: [0.25, 0.5, 0.75].'),
  })
  .refine(({ mean, deviation }) => mean || deviation !== true, {
    path: ['deviation'],
    message: 'needs the mean: remove `mean: false`',
  })
  .refine(({ bins, quantiles }) => bins !== undefined || quantiles === undefined, {
    path: ['quantiles'],
    message: 'need a histogram: set bins',
  });

const categoryColumn = z.strictObject({
  categories: z
    .array(z.union([z.string().min(1).max(200), z.number().transform(String)]))
    .min(1)
    .max(256)
    .refine((names) => new Set(names).size === names.length, 'has a duplicate category')
    .describe('Categories to count. All other values are counted together.'),
});

export const questionSchema = z
  .strictObject({
    columns: z
      .record(z.string().min(1).max(200), z.union([numberColumn, categoryColumn]))
      .refine((columns) => Object.keys(columns).length > 0, 'needs at least one column')
      .refine((columns) => Object.keys(columns).length <= 200, 'has more than 200 columns')
      .describe(
        'Columns to query, by name: numeric columns with a range, or categorical columns with their categories.',
      ),
    minSites: z
      .int()
      .min(3)
      .max(128)
      .default(3)
      .describe('Minimum number of sites in the sum. A sum with fewer sites is never unmasked.'),
    minCount: z
      .int()
      .min(1)
      .max(10_000)
      .default(10)
      .describe('Counts below this are suppressed in the published answer. The host still sees the full sum.'),
    differentialPrivacy: z
      .strictObject({
        epsilon: z.number().min(0.01).max(100).describe('Row-level privacy budget ε for the whole answer.'),
        delta: z
          .number()
          .min(1e-15)
          .max(1e-3)
          .default(1e-6)
          .describe('Failure probability δ of the (ε, δ) privacy guarantee.'),
      })
      .optional()
      .describe('Differential privacy: sites add noise, so that the answer reveals little about any one row.'),
  })
  .describe(
    'Federated analytics: counts, means and histograms over the tables of all sites. Replaces model, data and outer.',
  );
export type Question = z.output<typeof questionSchema>;
export type QuestionColumn = Question['columns'][string];

export const isNumericColumn = (column: QuestionColumn): column is z.output<typeof numberColumn> => 'range' in column;
