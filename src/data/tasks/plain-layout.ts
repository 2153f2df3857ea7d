/** Recognizes a task in JSON Lines or CSV records without a YAML file, and expresses it as an lm-eval task. */

import { parseList, pythonString } from './python-text.ts';
import { type TaskRecord, taskError } from './task.ts';
import type { TaskConfig } from './task-config.ts';

/** Field names, in lower case and in order of preference. */
const QUESTION = ['question'];
const PASSAGE = ['passage', 'context'];
const PROMPT = ['prompt', 'query', 'ctx', 'context', 'input', 'goal', 'text'];
const CHOICES = ['choices', 'options', 'endings'];
const CHOICE_COLUMN = /^(?:\(?[a-j][).]?|(?:choice|option|answer|ending|sol)[ _-]?(?:[a-j]|\d+))$/i;
/** Beside one of these, a list named `answers` holds the choices. */
const CHOICE_KEY = ['answerkey', 'label', 'gold'];
const ANSWER = ['answer', 'answerkey', 'answers', 'label', 'gold', 'target', 'completion', 'output', 'response'];

export interface PlainTask {
  readonly config: TaskConfig;
  /** Records with the fields `prompt`, `target` and, for multiple choice, `choices`. */
  readonly records: readonly TaskRecord[];
  /** Says how the fields were interpreted. */
  readonly notice: string;
  /** Other interpretations that fit every record and would give another score. */
  readonly ambiguities: readonly string[];
}

export function plainTask(file: string, records: readonly TaskRecord[]): PlainTask {
  const names = Object.keys(records[0]!.fields);
  const named = (wanted: readonly string[]): string | undefined =>
    wanted.flatMap((each) => names.filter((name) => name.toLowerCase() === each))[0];
  const required = (what: string, wanted: readonly string[]): string => {
    const name = named(wanted);
    if (name !== undefined) return name;
    throw taskError(
      records[0]!.where,
      `no field holds the ${what}; the fields are ${names.slice(0, 20).join(', ')}`,
      `Name it one of ${wanted.join(', ')}, or describe the task in a YAML file (docs/guides/tasks.md).`,
    );
  };
  const prompt = required('prompt', [...QUESTION, ...PROMPT]);
  const listed = named(['answers']);
  const hasAnswerList = listed !== undefined && named(CHOICE_KEY) !== undefined && isList(records[0]!.fields[listed]);
  const list = named(CHOICES) ?? (hasAnswerList ? listed : undefined);
  const answer = required('answer', hasAnswerList ? CHOICE_KEY : ANSWER);
  const isQuestion = named(QUESTION) !== undefined;
  const passage = isQuestion ? named(PASSAGE) : undefined;
  const promptOf = (record: TaskRecord): string => {
    const text = textOf(record, prompt);
    const lead = passage === undefined || isBlank(record.fields[passage]) ? '' : `${textOf(record, passage)}\n`;
    return isQuestion ? `${lead}Question: ${text}\nAnswer:` : text;
  };
  const columns = names.filter((name) => CHOICE_COLUMN.test(name));
  const sources = list !== undefined ? [list] : columns.length > 1 ? columns.toSorted(inNaturalOrder) : [];
  const {
    config,
    fields,
    reading,
    alternatives = [],
  } = sources.length > 0 ? asChoices(records, sources, answer) : asGeneration(records, answer);
  const ignored = names.filter((name) => ![prompt, passage, answer, ...sources].includes(name));
  return {
    config: {
      dataset_path: 'json',
      dataset_kwargs: { data_files: {} },
      doc_to_text: 'prompt',
      doc_to_target: 'target',
      // A second space before the answer would lower every likelihood.
      target_delimiter: records.every((record) => /\s$/.test(promptOf(record))) ? '' : ' ',
      ...config,
    },
    records: records.map((record, i) => ({ where: record.where, fields: { prompt: promptOf(record), ...fields[i] } })),
    notice: `${file}: the prompt is from ${passage === undefined ? '' : `${passage} and `}${prompt}; ${reading}${ignored.length === 0 ? '' : `; not used: ${ignored.slice(0, 20).join(', ')}`}.`,
    ambiguities: alternatives.map(
      (other) =>
        `${file}: ${answer} could also be ${other}, which would change the score. If it is, give letters instead.`,
    ),
  };
}

interface Interpretation {
  readonly config: Partial<TaskConfig> & Pick<TaskConfig, 'output_type'>;
  readonly fields: readonly object[];
  readonly reading: string;
  readonly alternatives?: readonly string[];
}

const inNaturalOrder = (a: string, b: string): number => a.localeCompare(b, 'en', { numeric: true });
const isBlank = (value: unknown): boolean => value === null || (typeof value === 'string' && value.trim() === '');
const isList = (value: unknown): boolean => Array.isArray(typeof value === 'string' ? parseList(value) : value);

function textOf({ where, fields }: TaskRecord, name: string, value: unknown = fields[name]): string {
  if (!isBlank(value) && typeof value !== 'object') return pythonString(value);
  const fault = value === null ? 'missing' : isBlank(value) ? 'empty' : 'not text';
  throw taskError(where, `${name} is ${fault}`, 'Correct or remove the record.');
}

function asGeneration(records: readonly TaskRecord[], answer: string): Interpretation {
  const targets = records.map((record) =>
    [record.fields[answer]].flat().map((each) => textOf(record, answer, each).trim()),
  );
  // Stop at the first line break or blank line, unless an answer contains one.
  const until = ['\n', '\n\n'].filter((stop) => !targets.flat().some((text) => text.includes(stop))).slice(0, 1);
  const trimmed = { function: 'remove_whitespace', regex_pattern: '', group_select: 0, fallback: '' } as const;
  return {
    config: {
      output_type: 'generate_until',
      generation_kwargs: { until },
      filter_list: [{ name: 'none', filter: [trimmed] }],
    },
    fields: targets.map((target) => ({ target })),
    reading: `the generated text must equal ${answer}`,
  };
}

interface Choices {
  readonly texts: readonly string[];
  /** The data's own names for the choices, such as A to D. */
  readonly labels: readonly string[];
}

function choicesOf(record: TaskRecord, sources: readonly string[]): Choices {
  if (sources.length > 1) {
    // An item with fewer choices leaves its last columns empty.
    const used = sources.slice(0, 1 + sources.findLastIndex((name) => !isBlank(record.fields[name])));
    return { texts: used.map((name) => textOf(record, name)), labels: used };
  }
  const name = sources[0]!;
  const given = record.fields[name];
  const value = typeof given === 'string' ? parseList(given) : given;
  if (typeof value !== 'object' || value === null)
    throw taskError(
      record.where,
      `${name} is ${given === null ? 'missing' : 'not a list'}`,
      'Write the choices as ["first", "second"].',
    );
  const texts = (list: readonly unknown[]): readonly string[] => list.map((each) => textOf(record, name, each));
  if (Array.isArray(value)) return { texts: texts(value), labels: [] };
  const { text, label } = value as { readonly text?: unknown; readonly label?: unknown };
  // The layout of ARC and CommonsenseQA.
  if (Array.isArray(text)) return { texts: texts(text), labels: Array.isArray(label) ? label.map(String) : [] };
  return { texts: texts(Object.values(value)), labels: Object.keys(value) };
}

// pandas writes 1.0 for an integer in a column with gaps.
const indexFrom = (first: number) => (answer: string) => (/^\d+(\.0+)?$/.test(answer) ? Number(answer) - first : -1);

/** Ways to name the correct choice. One of them must fit the whole file. */
const CONVENTIONS: Readonly<Record<string, (answer: string, choices: Choices) => number>> = {
  'the label of a choice': (answer, { labels }) => labels.indexOf(answer),
  'the text of a choice': (answer, { texts }) => texts.findIndex((text) => text.trim() === answer),
  'an index from 0': indexFrom(0),
  'an index from 1': indexFrom(1),
  'a letter': (answer) => (/^[a-z]$/i.test(answer) ? answer.toLowerCase().charCodeAt(0) - 97 : -1),
};

function asChoices(records: readonly TaskRecord[], sources: readonly string[], answer: string): Interpretation {
  const choices = records.map((record) => choicesOf(record, sources));
  const answers = records.map((record) => textOf(record, answer).trim());
  const readings = Object.entries(CONVENTIONS).map(([name, indexOf]) => {
    const gold = answers.map((each, i) => indexOf(each, choices[i]!));
    const misfits = gold.flatMap((index, i) => (choices[i]!.texts[index] === undefined ? [i] : []));
    return { name, gold, misfits };
  });
  // A JSON number is an index, as in lm-eval, even if the choices are numbers too.
  const isNumeric = records.every(({ fields }) => typeof fields[answer] === 'number');
  const preferred = readings.filter(({ name }) => isNumeric && name === 'an index from 0');
  const { name, gold, misfits } = [...preferred, ...readings].toSorted(
    (a, b) => a.misfits.length - b.misfits.length,
  )[0]!;
  const [misfit] = misfits;
  if (misfit !== undefined)
    throw taskError(
      records[misfit]!.where,
      `${answer} ${JSON.stringify(answers[misfit]!.slice(0, 80))} names none of the ${choices[misfit]!.texts.length} choices`,
      misfits.length < records.length
        ? `Give ${name}, as other records do.`
        : "Give the choice's index, letter or text.",
    );
  return {
    config: { output_type: 'multiple_choice', doc_to_choice: 'choices' },
    fields: choices.map(({ texts }, i) => ({ choices: texts, target: gold[i] })),
    reading: `the choices are from ${sources.join(', ')}; ${answer} is ${name}`,
    alternatives: readings
      .filter((other) => other.misfits.length === 0 && other.gold.some((index, i) => index !== gold[i]))
      .map((other) => other.name),
  };
}
