/** Recognizes a task in records without a YAML file, and expresses it as an lm-eval task. */

import { HelioError } from '../../util/errors.ts';
import { markedAnswer } from '../answers/final-answer.ts';
import { responseOf } from '../answers/reasoning.ts';
import { foldField, isEmpty } from '../record-fields.ts';
import { CHOICE_KEYS, CHOICES, CHOSEN, columnOf, REFERENCES } from '../text/field-names.ts';
import { type Choices, CONVENTIONS, choiceColumns, choicesIn } from '../text/multiple-choice.ts';
import { acceptedAnswersIn } from '../text/prompt-records.ts';
import { PROMPT_FIELDS, type QuestionOptions, readQuestion } from '../text/questions.ts';
import { parseList, pythonString } from './python-text.ts';
import { type TaskRecord, taskError } from './task.ts';
import type { TaskConfig } from './task-config.ts';

/** Field names, in lower case and in order of preference. */
const QUESTION = ['question'];
const PASSAGE = ['passage', 'context'];
/** Prompts only in a record without any other. */
const BARE_PROMPT = ['context', 'text'];
const ANSWER = [...new Set(['answer', 'answerkey', 'answers', ...CHOICE_KEYS, 'target', ...REFERENCES])];

export interface PlainTask {
  readonly config: TaskConfig;
  /** Records with the fields `prompt`, `target` and, for multiple choice, `choices`. */
  readonly records: readonly TaskRecord[];
  /** Says how the fields were interpreted. */
  readonly notice: string;
  /** Other interpretations that fit every record and would give another score. */
  readonly ambiguities: readonly string[];
  /** Whether the answers are worked solutions that mark their result. */
  readonly hasSolutions: boolean;
}

/** @param chat whether prompts will be formatted with a chat template */
export function plainTask(file: string, given: readonly TaskRecord[], chat = false): PlainTask {
  const names = Object.keys(given[0]!.fields);
  const named = (wanted: readonly string[]): string | undefined =>
    wanted.flatMap((each) => names.filter((name) => foldField(name) === foldField(each)))[0];
  const listed = named(['answers']);
  // Beside a field that names the correct one, a list named `answers` holds the choices.
  const hasAnswerList = listed !== undefined && named(CHOICE_KEYS) !== undefined && isList(given[0]!.fields[listed]);
  const list = named(CHOICES) ?? (hasAnswerList ? listed : undefined);
  const sources = list === undefined ? choiceColumns(names) : [list];
  const question = named(QUESTION);
  const layout = {
    chat,
    question,
    passage: question && named(PASSAGE),
    promptField: question ?? (named([...PROMPT_FIELDS, ...CHOSEN]) === undefined ? named(BARE_PROMPT) : undefined),
    answerField: named(hasAnswerList ? CHOICE_KEYS : ANSWER),
  };
  const items = given.map((record) => itemOf(record, layout));
  const answer = items[0]!.answer.name;
  const records = given.map(({ where, fields }, i) => ({
    where,
    fields: { ...fields, [answer]: items[i]!.answer.value },
  }));
  const {
    config,
    fields,
    reading,
    alternatives = [],
    hasSolutions = false,
  } = sources.length > 0 ? asChoices(records, sources, answer) : asGeneration(records, answer);
  const unread = new Set(items.flatMap((item) => item.unread));
  const others = names.filter((name) => name !== columnOf(answer) && !sources.includes(name));
  const isUsed = (name: string): boolean =>
    name === layout.passage || (!unread.has(name) && given.some(({ fields }) => !isEmpty(fields[name])));
  const ignored = others.filter((name) => !isUsed(name));
  const hasChats = items.some(({ conversation }) => conversation !== undefined);
  return {
    config: {
      dataset_path: 'json',
      dataset_kwargs: { data_files: {} },
      doc_to_text: 'prompt',
      doc_to_target: 'target',
      // A second space before the answer would lower every likelihood.
      target_delimiter: items.every(({ prompt }) => /\s$/.test(prompt)) ? '' : ' ',
      ...config,
    },
    records: items.map(({ prompt, conversation }, i) => ({
      where: given[i]!.where,
      fields: { prompt, ...fields[i] },
      ...(conversation && { conversation }),
    })),
    hasSolutions,
    notice: `${file}: the prompt is from ${others.filter(isUsed).join(' and ') || answer}${hasChats ? ', in the chat template' : ''}; ${reading}${ignored.length === 0 ? '' : `; not used: ${ignored.slice(0, 20).join(', ')}`}.`,
    ambiguities: alternatives.map(
      (other) =>
        `${file}: ${answer} could also be ${other}, which would change the score. If it is, give letters instead.`,
    ),
  };
}

interface Layout extends QuestionOptions {
  readonly question: string | undefined;
  readonly passage: string | undefined;
}

function itemOf(record: TaskRecord, layout: Layout) {
  const { where, fields } = record;
  const lacks = (what: string, wanted: readonly string[]): HelioError => {
    const name = Object.keys(fields).find((each) => wanted.includes(each.toLowerCase()));
    if (name !== undefined)
      return taskError(
        where,
        `${name} is ${fields[name] === null ? 'missing' : 'empty'}`,
        'Correct or remove the record.',
      );
    return taskError(
      where,
      `no field holds the ${what}; the fields are ${Object.keys(fields).slice(0, 20).join(', ')}`,
      `Name it one of ${wanted.join(', ')}, or describe the task in a YAML file (docs/guides/evaluation.md#tasks).`,
    );
  };
  const { question, passage } = layout;
  const lead = passage === undefined || isBlank(fields[passage]) ? '' : `${textOf(record, passage)}\n`;
  const isText = question !== undefined && !Array.isArray(fields[question]);
  const worded = isText ? { [question]: `${lead}Question: ${textOf(record, question)}\nAnswer:` } : {};
  const { prompt, answer, unread } = asTaskError(() => readQuestion({ ...fields, ...worded }, where, layout));
  if (prompt === undefined || isBlank(prompt)) throw lacks('prompt', [...PROMPT_FIELDS, ...BARE_PROMPT]);
  if (answer === undefined) throw lacks('answer', ANSWER);
  if (typeof prompt === 'string') return { prompt, answer, unread };
  return { prompt: String(prompt.messages.at(-1)!.content), conversation: prompt, answer, unread };
}

function asTaskError<T>(read: () => T): T {
  try {
    return read();
  } catch (error) {
    throw error instanceof HelioError ? new HelioError('HELIO-1013', error.what, error.remedy) : error;
  }
}

interface Interpretation {
  readonly hasSolutions?: boolean;
  readonly config: Partial<TaskConfig> & Pick<TaskConfig, 'output_type'>;
  readonly fields: readonly object[];
  readonly reading: string;
  readonly alternatives?: readonly string[];
}

const isBlank = (value: unknown): boolean => value === null || (typeof value === 'string' && value.trim() === '');
const isList = (value: unknown): boolean => Array.isArray(typeof value === 'string' ? parseList(value) : value);

function textOf({ where, fields }: TaskRecord, name: string, value: unknown = fields[name]): string {
  if (!isBlank(value) && typeof value !== 'object') return pythonString(value);
  const fault = value === null ? 'missing' : isBlank(value) ? 'empty' : 'not text';
  throw taskError(where, `${name} is ${fault}`, 'Correct or remove the record.');
}

function asGeneration(records: readonly TaskRecord[], answer: string): Interpretation {
  const targets = records.map((record) =>
    (acceptedAnswersIn(record.fields[answer]) ?? [record.fields[answer]]).map((each) => {
      const text = textOf(record, answer, each);
      return (responseOf(text) ?? text).trim();
    }),
  );
  const hasSolutions = targets.filter(([text]) => markedAnswer(text!)).length >= targets.length / 2;
  // Stop at the first line break or blank line, unless an answer contains one.
  const until = ['\n', '\n\n'].filter((stop) => !targets.flat().some((text) => text.includes(stop))).slice(0, 1);
  const trimmed = { function: 'remove_whitespace', regex_pattern: '', group_select: 0, fallback: '' } as const;
  return {
    config: {
      output_type: 'generate_until',
      generation_kwargs: { until: hasSolutions ? ['\nQuestion:', '\nProblem:'] : until },
      filter_list: [{ name: 'none', filter: [trimmed] }],
    },
    fields: targets.map((target) => ({ target })),
    hasSolutions,
    reading: hasSolutions
      ? `the final answer must equal the one that ${answer} marks`
      : `the generated text must equal ${answer}`,
  };
}

function choicesOf(record: TaskRecord, sources: readonly string[]): Choices {
  if (sources.length > 1) {
    // An item with fewer choices leaves its last columns empty.
    const used = sources.slice(0, 1 + sources.findLastIndex((name) => !isBlank(record.fields[name])));
    return { texts: used.map((name) => textOf(record, name)), labels: used };
  }
  const name = sources[0]!;
  const given = record.fields[name];
  const found = choicesIn(given, record.where);
  if (found === undefined)
    throw taskError(
      record.where,
      `${name} is ${given === null ? 'missing' : 'not a list'}`,
      'Write the choices as ["first", "second"].',
    );
  return { texts: found.values.map((each) => textOf(record, name, each)), labels: found.labels };
}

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
