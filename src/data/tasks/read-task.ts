import path from 'node:path';
import { HelioError } from '../../util/errors.ts';
import { mentionsReasoning } from '../answers/reasoning.ts';
import { withTimeout } from '../chat/template.ts';
import { kindOf } from '../text/corpus-files.ts';
import { isBinaryRecordFile } from '../text/record-files.ts';
import { withNestedValues } from '../text/table-cells.ts';
import type { FileRecords } from '../text/table-records.ts';
import { filtersOf, normalizerOf } from './answer-filters.ts';
import { type Examples, ItemBuilder } from './build-items.ts';
import { plainTask } from './plain-layout.ts';
import { type ChoiceTask, type GenerationTask, messageOf, type Task, type TaskRecord, taskError } from './task.ts';
import { type FindFile, type LocatedConfig, readTaskConfig } from './task-config.ts';
import { loadTaskRecords, readJsonRecords, readTaskRecords, readTaskText } from './task-records.ts';

export interface TaskOptions {
  /** Use only the first items. */
  readonly limit?: number | undefined;
  /** Overrides `num_fewshot`. */
  readonly fewshot?: number | undefined;
  readonly chat?: boolean | undefined;
}

/** lm-eval's default for `max_gen_toks`. */
export const DEFAULT_MAX_TOKENS = 256;

const besideTask: FindFile = (named, from) => path.resolve(path.dirname(from), named);

/**
 * Reads a task from lm-eval YAML, or from plain JSON Lines or CSV, and builds every item.
 * @param find resolves the files that a YAML file names
 * @throws HelioError HELIO-1013 with file and line
 */
export function readTask(file: string, options: TaskOptions = {}, find: FindFile = besideTask): Task {
  if (/\.ya?ml$/i.test(file)) return buildTask(file, yamlSource(file, options, find), options);
  if (kindOf(file) !== 'lines' && !/^\s*[[{]/.test(readTaskText(file)))
    throw taskError(
      file,
      'the format is not recognized',
      'Use a .yaml, .jsonl, .json, .csv, .tsv, .xlsx or .parquet file.',
    );
  return buildTask(file, plainSource(file, readTaskRecords(file), options), options);
}

/** As {@link readTask}, and also reads workbooks and Parquet. */
export async function loadTask(file: string, options: TaskOptions = {}, find: FindFile = besideTask): Promise<Task> {
  if (!isBinaryRecordFile(file)) return readTask(file, options, find);
  return buildTask(file, plainSource(file, await loadTaskRecords(file), options), options);
}

function buildTask(file: string, source: Source, options: TaskOptions): Task {
  const { config, locate, examples, notices, compares } = source;
  const chat = options.chat === true || source.records.some(({ conversation }) => conversation !== undefined);
  const builder = new ItemBuilder(source, examples);
  const itemsOf = <T>(build: (record: TaskRecord) => T): readonly T[] =>
    source.records.slice(0, options.limit).map((record) => {
      try {
        return withTimeout(() => build(record));
      } catch (error) {
        throw error instanceof HelioError
          ? error
          : taskError(record.where, messageOf(error), 'Simplify the templates.');
      }
    });
  const common = { name: config.task ?? path.parse(file).name, fewshot: examples.count, chat, notices };
  if (config.output_type === 'multiple_choice') {
    const listed = config.metric_list?.map(({ metric }) => metric);
    const metrics = (['acc', 'acc_norm'] as const).filter((metric) => listed?.includes(metric) ?? true);
    const items = itemsOf((record) => builder.choiceItem(record, chat));
    return { ...common, kind: 'choice', metrics, items, notices: [...notices, ...predeterminedItems(items)] };
  }
  const { until = [config.fewshot_delimiter ?? '\n\n'], max_gen_toks, max_new_tokens } = config.generation_kwargs ?? {};
  const count = max_gen_toks ?? max_new_tokens ?? DEFAULT_MAX_TOKENS;
  return {
    ...common,
    kind: 'generation',
    until: until.filter((stop) => stop !== ''),
    maxTokens: source.isPlain ? undefined : { count, where: locate('generation_kwargs', 'max_gen_toks') },
    compares,
    filters: filtersOf(source),
    normalize: normalizerOf(source),
    items: itemsOf((record) => builder.generationItem(record)),
  };
}

interface Source extends LocatedConfig {
  readonly isPlain: boolean;
  readonly compares: NonNullable<GenerationTask['compares']>;
  readonly records: readonly TaskRecord[];
  readonly examples: Examples;
  readonly notices: readonly string[];
}

function plainSource(file: string, read: FileRecords, { fewshot = 0, chat = false }: TaskOptions): Source {
  const given =
    read.isTable === true
      ? read.records
          .map(withoutPadding)
          .map(({ where, fields }) => ({ where, fields: withNestedValues(fields, where) }))
      : read.records;
  const { config, records, notice, ambiguities, hasSolutions } = plainTask(file, given, chat);
  const examples = { count: fewshot, pool: records, excludesItem: true };
  const notices = [notice, ...ambiguities, ...read.notices];
  return {
    config,
    locate: () => file,
    isPlain: true,
    compares: hasSolutions ? 'solution' : 'marked',
    records,
    examples,
    notices,
  };
}

/** Spaces around a cell are invisible in a spreadsheet, but would change its tokens. */
const withoutPadding = ({ where, fields }: TaskRecord): TaskRecord => ({
  where,
  fields: Object.fromEntries(
    Object.entries(fields).map(([name, cell]) => [name, String(cell).replace(/^[ \t]+|(?<![ \t])[ \t]+$/g, '')]),
  ),
});

function yamlSource(file: string, { fewshot }: TaskOptions, find: FindFile): Source {
  const located = readTaskConfig(file, find);
  checkKeys(located);
  const { config, locate } = located;
  const files: Readonly<Record<string, readonly string[]>> = config.dataset_kwargs.data_files;
  const read = (split: string): readonly TaskRecord[] => {
    const where = locate('dataset_kwargs', 'data_files', split);
    if (!Object.hasOwn(files, split) || files[split]!.length === 0)
      throw taskError(
        where,
        `data_files has no file for the split ${split}`,
        `Its splits are ${Object.keys(files).join(', ')}. Files without a split name form the split train.`,
      );
    return files[split]!.flatMap((named) => readJsonRecords(find(named, file), where));
  };
  const scored = (config.test_split ?? config.validation_split)!;
  const records = read(scored);
  const notices = misspelledFields(located, records[0]!);
  // As in lm-eval, a task that sets 0 is zero-shot by design.
  const count = config.num_fewshot === 0 ? 0 : (fewshot ?? config.num_fewshot ?? 0);
  if (count === 0 && fewshot) notices.push(`${locate('num_fewshot')}: num_fewshot is 0, so no examples are added.`);
  const named = config.fewshot_config?.split ?? config.fewshot_split;
  const samples = named === undefined ? config.fewshot_config?.samples : undefined;
  const split = named ?? config.training_split ?? config.validation_split ?? scored;
  const excludesItem = named === config.test_split;
  if (count > 0 && samples === undefined && split === scored && !excludesItem)
    notices.push(
      `${file}: as in lm-eval, an item can be among its own few-shot examples. Set fewshot_split to another split, or both fewshot_split and test_split to ${scored}.`,
    );
  const pool =
    samples?.map((fields, i) => ({ fields, where: locate('fewshot_config', 'samples', i) })) ??
    (count === 0 || split === scored ? records : read(split));
  // A task that names the markers of reasoning handles them itself.
  const compares = mentionsReasoning(
    JSON.stringify([config.filter_list, config.generation_kwargs, config.metric_list]).replaceAll('\\', ''),
  )
    ? 'text'
    : 'response';
  return { ...located, isPlain: false, compares, records, examples: { count, pool, excludesItem }, notices };
}

/** lm-eval takes an unknown field name, or one in single braces, as constant text, which gives a meaningless score. */
const misspelledFields = ({ config, locate }: LocatedConfig, { fields }: TaskRecord): string[] =>
  (['doc_to_text', 'doc_to_target'] as const).flatMap((key) => {
    const value = config[key];
    if (typeof value !== 'string') return [];
    const braced = [...value.matchAll(/(?<!\{)\{(\w+)\}(?!\})/g)].find(([, name]) => Object.hasOwn(fields, name!));
    if (braced !== undefined)
      return [`${locate(key)}: ${braced[0]} is literal text. To insert the field, write {${braced[0]}}.`];
    return /^[a-z_]\w*$/i.test(value) && !Object.hasOwn(fields, value)
      ? [`${locate(key)}: the data have no field ${value}, so ${key} is that word for every item.`]
      : [];
  });

/** Items whose result does not depend on the model. They still count, as in lm-eval, where the first of a tie wins. */
function predeterminedItems(items: ChoiceTask['items']): readonly string[] {
  const faults = {
    'have one choice, so every model gets them right': items.filter(({ choices }) => choices.length === 1),
    'repeat the correct choice as an earlier wrong one, so no model gets them right': items.filter(
      ({ choices, gold }) => {
        const texts = choices.map(({ text }) => text);
        return gold.every((index) => !gold.includes(texts.indexOf(texts[index]!)));
      },
    ),
  };
  return Object.entries(faults).flatMap(([fault, found]) =>
    found.length === 0 ? [] : [`${found.length} of ${items.length} items ${fault}; the first is ${found[0]!.where}.`],
  );
}

/** Checks the keys that depend on each other. */
function checkKeys({ config, locate }: LocatedConfig): void {
  const type = config.output_type;
  const isChoice = type === 'multiple_choice';
  const required = ['doc_to_text', 'doc_to_target', ...(isChoice ? (['doc_to_choice'] as const) : [])] as const;
  for (const key of required)
    if (config[key] === undefined) throw taskError(locate(), `${key} is missing`, 'Give a field name or a template.');
  if ((config.test_split ?? config.validation_split) === undefined)
    throw taskError(locate(), 'test_split is missing', 'Name the split of data_files to score.');
  if (isChoice && config.filter_list !== undefined)
    throw taskError(locate('filter_list'), `filter_list is not supported with ${type}`, 'Remove it.');
  for (const [i, { metric }] of (config.metric_list ?? []).entries()) {
    const where = locate('metric_list', i);
    if ((metric === 'exact_match') === isChoice)
      throw taskError(where, `${metric} is not supported with ${type}`, 'Change the metric or output_type.');
    if (!isChoice && i > 0) throw taskError(where, `${metric} is listed twice`, 'Remove one entry.');
  }
}
