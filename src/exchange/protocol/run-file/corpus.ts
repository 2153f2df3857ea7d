import { z } from 'zod';

/** The keys of text data, some of which tables and images share. */

export const DEFAULT_VALIDATION_FRACTION = 0.1;

export const heldOut = z
  .number()
  .min(0)
  .max(0.5)
  .default(DEFAULT_VALIDATION_FRACTION)
  .describe(
    'Fraction of the data held out for validation; 0 turns validation off. Text is held out as whole documents, or as the end of each if there are few. Default: 0.1, or 0.2 for a table that is not private. A fine-tune on over 100 records holds out less, and validates on all of it.',
  );

/** One name, or a list of them. */
export const names = (max: number) =>
  z.union([
    z
      .string()
      .min(1)
      .transform((name) => [name]),
    z.array(z.string().min(1)).min(1).max(max),
  ]);
export const paths = names(10_000);

export const isPrivate = z
  .boolean()
  .default(false)
  .describe(
    'If true, the data never leave their owners: each island trains on its own files (`join --data`). If false, the coordinator sends each island its training data.',
  );

export const classes = z
  .record(
    z.string(),
    z.array(z.string()).refine((list) => new Set(list).size === list.length, 'names a class twice'),
  )
  .optional()
  .describe('By label column: its classes, in the order of the ids that the model gives them. Default: sorted.');

const fieldName = z.string().min(1).max(256).optional();

export const corpusSchema = z.strictObject({
  paths: paths.describe(
    'Text files, folders or globs, relative to the run file: .txt, .md, .jsonl (one object per line with "text", or "prompt" and "completion"), optionally compressed as .gz or .zst, or .parquet. Also accepts URLs with a hash (https://HOST/FILE#sha256=HASH) and Hugging Face data sets (hf://datasets/OWNER/NAME@REVISION?config=CONFIG&split=SPLIT).',
  ),
  validation: paths
    .optional()
    .describe(
      "Validation data, named like `paths`. Nothing is then held out of `paths`. Default: a folder's validation split, if it has one.",
    ),
  field: fieldName.describe('Field or column that holds the text. Default: "text", or "prompt" and "completion".'),
  promptField: fieldName.describe(
    "Field or column that holds the prompt, which is the user's message if the model has a chat template. Requires `completionField`.",
  ),
  completionField: fieldName.describe(
    'Field or column that holds the answer to `promptField`: text, a number or a boolean. The loss covers only the answer.',
  ),
  classes,
  heldOut,
  packing: z
    .boolean()
    .default(true)
    .describe(
      'If true, documents are concatenated and split into windows of `sequenceLength` tokens. If false, each sequence is one whole record, truncated to `sequenceLength` tokens. Default: false for a fine-tune on conversations, prompts or text records, unless truncation would lose a tenth of the tokens of long text records; otherwise true.',
    ),
  private: isPrivate,
});

type FieldKeys = Pick<z.output<typeof corpusSchema>, 'field' | 'promptField' | 'completionField'>;

/** Checks the keys that name fields, in `data` and in each of its sources. */
export function checkFieldKeys(data: object, context: z.RefinementCtx): void {
  const check = ({ field, promptField, completionField }: FieldKeys, ...at: readonly (string | number)[]): void => {
    const refuse = (key: keyof FieldKeys, message: string): void =>
      context.addIssue({ code: 'custom', path: [...at, key], message });
    if ((promptField ?? completionField) === undefined) return;
    if (field !== undefined) refuse('field', 'cannot be combined with promptField and completionField: remove it');
    else if (promptField === undefined)
      refuse('completionField', 'needs promptField too: name the field of the prompt');
    else if (completionField === undefined)
      refuse('promptField', 'needs completionField too: name the field of the answer');
    else if (promptField.toLowerCase() === completionField.toLowerCase())
      refuse('completionField', 'names the same field as promptField: name the field of the answer');
  };
  check(data);
  for (const [i, source] of ((data as { sources?: FieldKeys[] }).sources ?? []).entries()) check(source, 'sources', i);
}
