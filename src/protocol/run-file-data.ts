import { z } from 'zod';

/** `data` and `tokenizer` of a run file: on what. */

const heldOut = z.number().gt(0).max(0.5).default(0.1);
const paths = z.union([
  z
    .string()
    .min(1)
    .transform((path) => [path]),
  z.array(z.string().min(1)).min(1).max(10_000),
]);

const isPrivate = z
  .boolean()
  .default(false)
  .describe(
    'true: the data stay with their owners. Nothing of them is sent; each island trains on its own (`join --data`). false: the coordinator delivers each island its shard.',
  );

const corpusSchema = z.strictObject({
  paths: paths.describe(
    'Files, folders or globs of .txt, .md, .jsonl (a line: one object with "text", or "prompt" and "completion"), these with .gz or .zst behind, or .parquet; relative to this file. Or files of the web with their hash: https://HOST/FILE#sha256=HASH. Or a Hugging Face data set: hf://datasets/OWNER/NAME@REVISION?config=CONFIG&split=SPLIT.',
  ),
  field: z
    .string()
    .min(1)
    .max(256)
    .optional()
    .describe('Field or column that is the text; default: "text", or "prompt" and "completion".'),
  heldOut: heldOut.describe(
    'Share that is held out for validation: whole documents, or with few documents the end of each.',
  ),
  packing: z
    .boolean()
    .default(true)
    .describe('true: documents are joined end to end; false: one document a row, cut or padded to the context.'),
  private: isPrivate,
});

const tableSchema = z.strictObject({
  table: paths.describe('Files with the same columns: CSV or other delimited text (also gzipped), xlsx or Parquet.'),
  target: z
    .union([
      z
        .string()
        .min(1)
        .transform((column) => [column]),
      z.array(z.string().min(1)).min(1).max(1_000),
    ])
    .describe('The column to predict, or several for a regression.'),
  columns: z
    .union([
      z.array(z.string().min(1)).min(1).max(200_000),
      z.record(z.string().min(1), z.enum(['number', 'date', 'category', 'exact', 'ignore'])),
    ])
    .optional()
    .describe(
      'A list of the only columns to learn from; or types by column name, where "*" stands for all others: number, date, category, exact (a category whose spellings are not merged) or ignore. By default types are inferred, and row numbers, IDs and free text are ignored.',
    ),
  decimal: z
    .enum(['.', ','])
    .optional()
    .describe('The decimal mark of numbers such as 1.234, in columns whose other values do not show it.'),
  dateOrder: z
    .enum(['day-first', 'month-first'])
    .optional()
    .describe('How to read dates such as 03/04/2026, in columns whose other values do not show it.'),
  heldOut: heldOut.describe('Share of the rows that is held out for validation.'),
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
  labels: z.string().min(1).optional().describe('Only with an IDX file of images: the IDX file of their labels.'),
  size: z
    .union([imageSide, z.strictObject({ height: imageSide, width: imageSide })])
    .optional()
    .describe(
      'Only with a folder: the pixels that images are resized to, as one side of a square or as height and width. By default images of one size keep it up to 128 pixels a side; others get their median size, at most 64 a side.',
    ),
  heldOut: heldOut.describe('Share of the images that is held out for validation.'),
  private: isPrivate,
});

/** Of a model that only PyTorch knows: data are the affair of each island's own loop. */
const ownSchema = z.strictObject({ private: z.literal(true) });

export const dataSchema = z
  .union([
    z
      .string()
      .min(1)
      .transform((path) => corpusSchema.parse({ paths: path })),
    corpusSchema,
    tableSchema,
    imagesSchema,
    ownSchema,
  ])
  .describe(
    'Text (a path alone, or paths and how they are read), a table, or images. Left out with model.architecture external, whose islands have their own.',
  );

export const tokenizerSchema = z
  .union([
    z.strictObject({
      path: z.string().min(1).describe('A tokenizer.json in Hugging Face format, or the folder that it is in.'),
    }),
    z.strictObject({
      vocabularySize: z
        .int()
        .min(257)
        .max(65_536)
        .optional()
        .describe(
          'Tokens of the byte-level BPE trained on the corpus; default 1,024, or as many as a short text supports.',
        ),
    }),
  ])
  .prefault({});
