/** Turns records into prompts, choices and targets, by the rules of lm-eval's `ConfigurableTask`. */

import { isDeepStrictEqual } from 'node:util';
import { quoted } from '../../util/formats/problems.ts';
import { promptTemplate } from './prompt-template.ts';
import { pythonSampler } from './python-random.ts';
import { isSpace, parseList, pythonString } from './python-text.ts';
import { type ChoiceItem, type GenerationItem, messageOf, type TaskRecord, type Turn, taskError } from './task.ts';
import type { LocatedConfig, PromptFormat } from './task-config.ts';

/** lm-eval's default seed for few-shot examples. */
const FEWSHOT_SEED = 1234;

export interface Examples {
  readonly count: number;
  readonly pool: readonly TaskRecord[];
  /** Whether an item is excluded from its own examples. */
  readonly excludesItem: boolean;
}

type Key = 'doc_to_text' | 'doc_to_target' | 'doc_to_choice' | 'gen_prefix' | 'description';

/** Reads the `doc_to_…` keys of one format from records. */
class RecordReader {
  readonly format: PromptFormat;
  readonly #values: ReadonlyMap<Key, (record: TaskRecord) => unknown>;

  constructor(format: PromptFormat & { readonly description?: string | undefined }, locate: (key: Key) => string) {
    this.format = format;
    const hasChoices = format.doc_to_choice !== undefined;
    const keys = ['doc_to_text', 'doc_to_target', 'doc_to_choice', 'gen_prefix', 'description'] as const;
    this.#values = new Map(keys.map((key) => [key, valueReader(key, format[key], locate(key), hasChoices)]));
  }

  value(key: Key, record: TaskRecord): unknown {
    return this.#values.get(key)!(record);
  }

  /** The empty string if the format lacks the key. */
  text(key: Key, record: TaskRecord): string {
    const value = this.value(key, record);
    if (typeof value === 'string' || value === undefined) return value ?? '';
    throw taskError(record.where, `${key} is ${quoted(pythonString(value))}, not text`, CORRECT);
  }

  choices(record: TaskRecord): readonly string[] {
    const value = this.value('doc_to_choice', record);
    if (Array.isArray(value) && value.length > 0 && value.every((each) => typeof each === 'string' && each !== ''))
      return value;
    throw taskError(
      record.where,
      `the choices ${quoted(pythonString(value))} are not a list of non-empty texts`,
      CORRECT,
    );
  }

  /** Whether `doc_to_text` is the correct index, and the choices are contexts for one continuation, as in WinoGrande. */
  variesContext(record: TaskRecord): boolean {
    return this.format.doc_to_choice !== undefined && typeof this.value('doc_to_text', record) === 'number';
  }

  /** The indices of the correct choices. lm-eval scores an invalid one as a wrong answer; here it is an error. */
  gold(record: TaskRecord, choices: readonly string[]): readonly number[] {
    const value = this.value(this.variesContext(record) ? 'doc_to_text' : 'doc_to_target', record);
    const indices = [value]
      .flat()
      .map((each) => (typeof each === 'string' ? choices.indexOf(each) : Number(each ?? -1)));
    if (indices.length > 0 && indices.every((index) => choices[index] !== undefined)) return indices;
    throw taskError(
      record.where,
      `the answer ${JSON.stringify(value)?.slice(0, 80)} is neither one of the choices nor an index from 0 to ${choices.length - 1}`,
      `${CORRECT} A template such as "{{label}}" reads digits in a text field as an index.`,
    );
  }

  /** The accepted answers as text. */
  targets(record: TaskRecord): readonly string[] {
    const value = this.value('doc_to_target', record);
    if (this.format.doc_to_choice !== undefined && (typeof value === 'number' || typeof value === 'boolean')) {
      const choices = this.choices(record);
      return this.gold(record, choices).map((index) => choices[index]!);
    }
    const targets = [value].flat();
    if (targets.length === 0 || targets.includes(null)) throw taskError(record.where, 'the answer is missing', CORRECT);
    return targets.map(pythonString);
  }
}

const CORRECT = 'Correct the record or the task file.';

/** A string names a field if the record has it, and is otherwise a template, whose result may be an index or a list. */
function valueReader(key: Key, source: unknown, where: string, hasChoices: boolean): (record: TaskRecord) => unknown {
  if (typeof source !== 'string') return () => source;
  let render: ReturnType<typeof promptTemplate>;
  try {
    render = promptTemplate(source);
  } catch (error) {
    throw taskError(where, `${key} is not a valid template: ${messageOf(error)}`, 'Correct the Jinja syntax.');
  }
  return ({ fields, where: recordAt }) => {
    if (Object.hasOwn(fields, source)) return fields[source];
    let text: string;
    try {
      text = render(fields);
    } catch (error) {
      throw taskError(
        recordAt,
        `${key} (${where}) cannot be applied: ${messageOf(error)}`,
        `The record's fields are ${Object.keys(fields).slice(0, 20).join(', ')}. ${CORRECT}`,
      );
    }
    if (key === 'doc_to_choice') return parseList(text) ?? text;
    if (key === 'gen_prefix' || key === 'description') return text;
    if (hasChoices && /^\d+$/.test(text)) return Number(text);
    return (key === 'doc_to_target' && /^\[.*\]$/s.test(text) ? parseList(text) : undefined) ?? text;
  };
}

const needsDelimiter = (left: string, right: string): boolean =>
  left !== '' && right !== '' && !isSpace(left.at(-1)) && !isSpace(right[0]);

const delimitersOf = ({ target_delimiter = ' ', fewshot_delimiter = '\n\n' }: PromptFormat) => ({
  beforeAnswer: target_delimiter,
  afterAnswer: fewshot_delimiter,
});

/** @param prefix `gen_prefix`, with which the answer starts @param answer empty for the item that is scored */
function turnsOf(question: string, prefix: string, answer: string, format: PromptFormat): readonly Turn[] {
  const { beforeAnswer, afterAnswer } = delimitersOf(format);
  const isDelimited = prefix === '' ? answer !== '' : needsDelimiter(question, prefix);
  const user = { role: 'user', content: question, delimiter: isDelimited ? beforeAnswer : '' } as const;
  const content = prefix + (needsDelimiter(prefix, answer) ? ' ' : '') + answer;
  return content === '' ? [user] : [user, { role: 'assistant', content, delimiter: answer === '' ? '' : afterAnswer }];
}

const inConversation = ({ conversation }: TaskRecord, turns: readonly Turn[]): readonly Turn[] =>
  conversation === undefined ? turns : turns.with(0, { ...turns[0]!, conversation });

/** Builds the items of one task. Call it for the records in order, because the examples come from one random stream. */
export class ItemBuilder {
  readonly #reader: RecordReader;
  readonly #exampleReader: RecordReader;
  readonly #examples: Examples;
  readonly #takesFirst: boolean;
  readonly #sample = pythonSampler(FEWSHOT_SEED);
  readonly #solved = new Map<TaskRecord, readonly Turn[]>();

  constructor({ config, locate }: LocatedConfig, examples: Examples) {
    const own = config.fewshot_config ?? {};
    this.#reader = new RecordReader(config, locate);
    this.#exampleReader = new RecordReader({ ...config, ...own }, (key) =>
      Object.hasOwn(own, key) ? locate('fewshot_config', key) : locate(key),
    );
    this.#examples = examples;
    this.#takesFirst = own.sampler === 'first_n';
  }

  choiceItem(record: TaskRecord, chat: boolean): ChoiceItem {
    const reader = this.#reader;
    const opening = this.#opening(record);
    const prefix = reader.text('gen_prefix', record);
    const texts = reader.choices(record);
    // A chat template ends the prompt with its own delimiter.
    const endsWithWord = /\S$/.test(reader.format.gen_prefix ?? '');
    const delimiter = chat && !endsWithWord ? '' : delimitersOf(reader.format).beforeAnswer;
    const prompt = reader.variesContext(record) ? undefined : [...opening, ...this.#question(record)];
    const choices = texts.map((text) => ({
      text,
      prompt: prompt ?? [...opening, ...turnsOf(text, prefix, '', { target_delimiter: '' })],
      continuation: delimiter + (prompt === undefined ? reader.text('doc_to_target', record) : text),
    }));
    return { where: record.where, choices, gold: reader.gold(record, texts) };
  }

  generationItem(record: TaskRecord): GenerationItem {
    const prompt = [...this.#opening(record), ...this.#question(record)];
    return { where: record.where, prompt, targets: this.#reader.targets(record) };
  }

  #question(record: TaskRecord): readonly Turn[] {
    const reader = this.#reader;
    return inConversation(
      record,
      turnsOf(reader.text('doc_to_text', record), reader.text('gen_prefix', record), '', reader.format),
    );
  }

  /** The description and the solved examples. */
  #opening(record: TaskRecord): readonly Turn[] {
    const content = this.#reader.text('description', record);
    return [
      ...(content === '' ? [] : [{ role: 'system', content, delimiter: '' } as const]),
      ...this.#draw(record).flatMap((example) => this.#solve(example)),
    ];
  }

  #solve(example: TaskRecord): readonly Turn[] {
    const known = this.#solved.get(example);
    if (known !== undefined) return known;
    const reader = this.#exampleReader;
    const contexts = reader.variesContext(example) ? reader.choices(example) : undefined;
    const question = contexts?.[reader.gold(example, contexts)[0]!] ?? reader.text('doc_to_text', example);
    const turns = inConversation(
      example,
      turnsOf(question, reader.text('gen_prefix', example), reader.targets(example)[0]!, reader.format),
    );
    this.#solved.set(example, turns);
    return turns;
  }

  #draw(record: TaskRecord): readonly TaskRecord[] {
    const { count, pool, excludesItem } = this.#examples;
    if (count === 0) return [];
    const isOther = ({ fields }: TaskRecord): boolean => !excludesItem || !isDeepStrictEqual(fields, record.fields);
    const wanted = Math.min(pool.length, count + Number(excludesItem));
    const drawn = (this.#takesFirst ? pool.slice(0, wanted) : this.#sample(pool, wanted)).filter(isOther);
    if (drawn.length >= count) return drawn.slice(0, count);
    const others = pool.filter(isOther);
    if (others.length >= count) return this.#takesFirst ? others.slice(0, count) : this.#sample(others, count);
    throw taskError(
      record.where,
      `${count} few-shot examples are needed, but there are only ${others.length}`,
      'Use fewer examples, or add records.',
    );
  }
}
