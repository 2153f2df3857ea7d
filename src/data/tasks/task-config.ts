/** Reads lm-eval's task YAML. A key that could change a score is either implemented or refused by name. */

import path from 'node:path';
import { isMap, isNode, isScalar, LineCounter, parseDocument, visit } from 'yaml';
import { z } from 'zod';
import { messageOf, taskError } from './task.ts';
import { readTaskText } from './task-records.ts';

const strings = z.union(
  [z.string().transform((one) => [one]), z.array(z.string())],
  'expected text or a list of texts',
);
const tokenCount = z.int().min(1).optional();
const only = <const T extends readonly (string | number | boolean)[]>(...values: T) =>
  z.literal(values, {
    error: ({ input }) =>
      `${input === undefined ? 'a value is required' : `${JSON.stringify(input)} is not supported`}; use ${values.join(' or ')}`,
  });

/** Keys that `fewshot_config` can override for the examples. */
const format = {
  doc_to_text: z.union([z.string(), z.int()], 'expected a field name or a template').optional(),
  doc_to_target: z
    .union([z.string(), z.int(), z.array(z.union([z.string(), z.int()]))], 'expected a field name, template or index')
    .optional(),
  doc_to_choice: z
    .union(
      [z.string(), z.array(z.string()), z.record(z.string(), z.string()).transform((named) => Object.values(named))],
      'expected a field name, a template or a list of texts',
    )
    .optional(),
  gen_prefix: z.string().optional(),
  target_delimiter: z.string().optional(),
  fewshot_delimiter: z.string().optional(),
};

const filterStep = z.strictObject({
  function: only('regex', 'remove_whitespace', 'lowercase', 'uppercase', 'take_first'),
  regex_pattern: z.string().default('#### (\\-?[0-9\\.\\,]+)'),
  group_select: z.int().default(0),
  fallback: z.string().default('[invalid]'),
});

const metric = z.strictObject({
  metric: only('acc', 'acc_norm', 'exact_match'),
  aggregation: only('mean').optional(),
  higher_is_better: z.boolean().optional(),
  ignore_case: z.boolean().optional(),
  ignore_punctuation: z.boolean().optional(),
  ignore_numbers: z.boolean().optional(),
  regexes_to_ignore: z.array(z.string()).nullish(),
});

const configSchema = z.strictObject({
  task: z.string('expected a name; groups are not supported, so name each task file').optional(),
  dataset_path: z.literal('json', 'only local JSON Lines are read: use json, with dataset_kwargs.data_files'),
  dataset_kwargs: z.strictObject(
    {
      data_files: z.union(
        [strings.transform((train) => ({ train })), z.record(z.string(), strings)],
        'expected a file, or files by split',
      ),
    },
    'expected data_files',
  ),
  output_type: only('multiple_choice', 'generate_until').default('generate_until'),
  training_split: z.string().optional(),
  validation_split: z.string().optional(),
  test_split: z.string().optional(),
  fewshot_split: z.string().optional(),
  ...format,
  description: z.string().optional(),
  num_fewshot: z.int().min(0).optional(),
  fewshot_config: z
    .strictObject({
      sampler: only('default', 'first_n').optional(),
      split: z.string().optional(),
      samples: z.array(z.record(z.string(), z.unknown())).optional(),
      ...format,
    })
    .optional(),
  metric_list: z.array(metric).min(1).optional(),
  generation_kwargs: z
    .strictObject({
      until: strings.optional(),
      max_gen_toks: tokenCount,
      max_new_tokens: tokenCount,
      do_sample: only(false).optional(),
      temperature: z.number().min(0).optional(),
    })
    .refine(({ do_sample, temperature }) => do_sample === false || !temperature, {
      path: ['temperature'],
      error: 'sampling is not supported; use 0',
    })
    .optional(),
  filter_list: z
    .array(z.strictObject({ name: z.string(), filter: z.array(filterStep) }))
    .min(1)
    .optional(),
  repeats: only(1).optional(),
});

/** Keys that have no effect on a score. */
const IGNORED_KEYS = new Set([
  'include',
  'task_alias',
  'tag',
  'dataset_name',
  'metadata',
  'should_decontaminate',
  'doc_to_decontamination_query',
]);

export type TaskConfig = z.output<typeof configSchema>;
export type PromptFormat = Pick<TaskConfig, keyof typeof format>;
/** `FILE:LINE` of a key, or of its nearest parent. */
export type Locate = (...key: readonly PropertyKey[]) => string;

/** Resolves a path that the task file `from` names, and throws if it may not be read. */
export type FindFile = (named: string, from: string) => string;

interface Entry {
  readonly value: unknown;
  readonly locate: Locate;
  /** The first tag in the value, such as `!function`. */
  readonly tag: string | undefined;
}

const MAX_FILES = 16;

export interface LocatedConfig {
  readonly config: TaskConfig;
  readonly locate: Locate;
}

/** @throws HelioError HELIO-1013 with file and line */
export function readTaskConfig(file: string, find: FindFile): LocatedConfig {
  const entries = readEntries(file, find, []);
  const locate: Locate = (...key) => entries.get(String(key[0]))?.locate(...key) ?? file;
  const used = [...entries].filter(([key, { value }]) => value !== null && !IGNORED_KEYS.has(key));
  for (const [key, { tag }] of used)
    if (tag !== undefined)
      throw taskError(
        locate(key),
        `${key} uses ${tag}, which is not supported because it runs Python code`,
        'Preprocess the data and use a Jinja template, or export the model and run lm-eval on it.',
      );
  const parsed = configSchema.safeParse(Object.fromEntries(used.map(([key, { value }]) => [key, value])));
  if (parsed.success) return { config: parsed.data, locate };
  const issue = parsed.error.issues[0]!;
  const isUnknown = issue.code === 'unrecognized_keys';
  const key = isUnknown ? [...issue.path, issue.keys[0]!] : issue.path;
  throw taskError(
    locate(...key),
    `${key.join('.')}${isUnknown ? ' is not supported' : `: ${issue.message}`}`,
    'docs/guides/evaluation.md#tasks lists the supported keys.',
  );
}

/** The top-level keys of a file, over those of the files that it includes. */
function readEntries(file: string, find: FindFile, read: string[], namedAt?: string): ReadonlyMap<string, Entry> {
  if (read.push(file) > MAX_FILES)
    throw taskError(namedAt!, `more than ${MAX_FILES} files are included`, 'Check for a file that includes itself.');
  const lineCounter = new LineCounter();
  const options = { lineCounter, merge: true, uniqueKeys: false, prettyErrors: false, logLevel: 'error' } as const;
  const document = parseDocument(readTaskText(file, namedAt), options);
  const at = (offset: number): string => `${file}:${lineCounter.linePos(offset).line}`;
  const [syntax] = document.errors;
  if (syntax !== undefined) throw taskError(at(syntax.pos[0]), messageOf(syntax), 'Correct the YAML there.');
  if (!isMap(document.contents))
    throw taskError(file, 'the file is not a YAML mapping', 'docs/guides/evaluation.md#tasks shows a task file.');
  const locate: Locate = (...key) => {
    if (key.length === 0) return file;
    const parent = document.getIn(key.slice(0, -1), true);
    const node = isMap(parent)
      ? parent.items.find((pair) => isScalar(pair.key) && pair.key.value === key.at(-1))?.key
      : document.getIn(key, true);
    return isNode(node) ? at(node.range![0]) : locate(...key.slice(0, -1));
  };
  let values: Readonly<Record<string, unknown>>;
  try {
    values = document.toJS({ maxAliasCount: 100 });
  } catch (error) {
    throw taskError(file, messageOf(error), 'Correct the YAML aliases.');
  }
  const included = strings.safeParse(values.include ?? []).data;
  if (included === undefined) throw taskError(locate('include'), 'include is not a file name', 'Name a YAML file.');
  return new Map([
    ...included.flatMap((named) => [
      ...readEntries(find(path.resolve(path.dirname(file), named), file), find, read, locate('include')),
    ]),
    ...Object.entries(values).map(
      ([key, value]) => [key, { value, locate, tag: tagIn(document.get(key, true)) }] as const,
    ),
  ]);
}

function tagIn(root: unknown): string | undefined {
  let found: string | undefined;
  if (isNode(root))
    visit(root, (_, node) => {
      if (isNode(node) && /^!|python/.test(node.tag ?? '')) found ??= node.tag;
    });
  return found;
}
