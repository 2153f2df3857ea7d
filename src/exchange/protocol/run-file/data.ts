import { z } from 'zod';
import { checkFieldKeys, classes, corpusSchema, heldOut, isPrivate, names, paths } from './corpus.ts';
import { checkMixture, mixtureSchema } from './mixture.ts';

export { DEFAULT_VALIDATION_FRACTION } from './corpus.ts';

const tableSchema = z.strictObject({
  table: paths.describe('Files with the same columns: CSV or other delimited text (also gzipped), xlsx or Parquet.'),
  target: names(1_000).describe(
    'The column to predict. Several for a regression, or with model.base for several labels per row.',
  ),
  text: names(2)
    .optional()
    .describe(
      'With a text model as model.base: the column that it reads, or two for pairs. Default: a column with a usual name, such as text, or else the longest sentences.',
    ),
  image: z
    .string()
    .min(1)
    .optional()
    .describe(
      "With an image model as model.base: the column with the paths of the images, relative to the table's folder. Default: the first column with such paths.",
    ),
  validation: paths
    .optional()
    .describe(
      'Validation rows, in files with the columns of `table`. Nothing is then held out of `table`. In a federation, a reference set that stays on the host and chooses the result.',
    ),
  columns: z
    .union([
      z.array(z.string().min(1)).min(1).max(200_000),
      z.record(z.string().min(1), z.enum(['number', 'date', 'category', 'exact', 'ignore'])),
    ])
    .optional()
    .describe(
      'Feature columns: a list of names, or a map from name to type, where "*" matches all other columns. Types: number, date, category, exact (a category whose spellings are not merged) or ignore. By default types are inferred, and row numbers, IDs and free text are ignored.',
    ),
  classes,
  decimal: z
    .enum(['.', ','])
    .optional()
    .describe(
      'Decimal separator for ambiguous numbers such as 1.234, if the other values of the column do not settle it.',
    ),
  dateOrder: z
    .enum(['day-first', 'month-first'])
    .optional()
    .describe(
      'Order of day and month in ambiguous dates such as 03/04/2026, if the other values of the column do not settle it.',
    ),
  numericEncoding: z
    .enum(['standard', 'quantile-bins', 'fixed-bins'])
    .optional()
    .describe(
      "How numeric columns enter the model: only standardized, or also as a piecewise-linear encoding, with bins at the table's quantiles or at fixed multiples of the standard deviation. Default: quantile-bins from 200 training rows; standard with fewer, in a run that `serve` hosts for invited islands, or with private data, secure aggregation or differential privacy.",
    ),
  heldOut,
  private: isPrivate,
});

const imageSide = z.int().min(1).max(4_096);

const imagesSchema = z.strictObject({
  images: z
    .string()
    .min(1)
    .describe(
      'A folder with one subfolder of PNG or JPEG images for each class; or an IDX file of images, as of MNIST, plain or gzipped.',
    ),
  labels: z.string().min(1).optional().describe('IDX file of labels. Only used with an IDX file of images.'),
  validation: paths
    .optional()
    .describe(
      'Validation images: folders like `images`, or an IDX file of images and one of labels. Nothing is then held out of `images`. In a federation, a reference set that stays on the host and chooses the result.',
    ),
  size: z
    .union([
      imageSide,
      z.strictObject({
        height: imageSide.describe('Image height in pixels.'),
        width: imageSide.describe('Image width in pixels.'),
      }),
    ])
    .optional()
    .describe(
      'Size in pixels to which the images of a folder are resized: one side of a square, or height and width. By default, images of equal size keep it, up to 128 pixels per side; otherwise the median size is used, up to 64 per side.',
    ),
  heldOut,
  private: isPrivate,
});

/** With an external model, each island's training loop loads its own data. */
const ownSchema = z.strictObject({
  private: z.literal(true).describe('With an external model: each island loads its own data.'),
});

export const dataSchema = z
  .union([
    z
      .string()
      .min(1)
      .transform((path) => corpusSchema.parse({ paths: path })),
    corpusSchema,
    mixtureSchema,
    tableSchema,
    imagesSchema,
    ownSchema,
  ])
  .superRefine(checkMixture)
  .superRefine(checkFieldKeys)
  .describe(
    'Training data: text (a path, `paths` with options, or a mixture of `sources`), a table, or images. Omit it with model.architecture external, where islands load their own data.',
  );

const chatTemplate = z
  .string()
  .min(1)
  .max(131_072)
  .optional()
  .describe(
    "Chat template for conversations: Jinja text, a .jinja file, or a folder or Hub model whose template is used. Default: the tokenizer's own.",
  );

export const tokenizerSchema = z
  .union([
    z.strictObject({
      path: z.string().min(1).describe('A tokenizer.json in Hugging Face format, or its folder.'),
      chatTemplate,
    }),
    z.strictObject({
      vocabularySize: z
        .int()
        .min(257)
        .max(65_536)
        .optional()
        .describe(
          'Vocabulary size of the byte-level BPE tokenizer that is trained on the corpus. Default: 1,024, or less for a short corpus.',
        ),
      chatTemplate,
    }),
  ])
  .prefault({})
  .describe('Tokenizer for text: an existing one (`path`), or one trained on the corpus.');
