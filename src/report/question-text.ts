import type { Answer, CategoriesAnswer, Estimate, NumbersAnswer } from '../privacy/federated-analytics/answer.ts';
import { measuresOf, noiseOf, siteDeviation } from '../privacy/federated-analytics/measures.ts';
import type { Asking } from '../protocol/run-file/job.ts';
import { csvRow } from '../util/csv.ts';
import { count, integer } from '../util/format.ts';
import type { RunLine } from './api-schema.ts';

/** What a question promises, and what it costs: told before the first site answers, a sentence each. */
export function questionNotices({ question, islands }: Asking): readonly string[] {
  const measures = measuresOf(question);
  const added = noiseOf(question, measures);
  const opened = `nothing is opened of fewer than ${question.minSites} sites, and nobody sees the numbers of one`;
  if (added === undefined)
    return [
      opened,
      'without noise the answer is exact, and can give a row away to whoever knows the others: question.differentialPrivacy: { epsilon: 1 } hides single rows',
    ];
  const perCount = measures.find(({ kind }) => kind === 'count' || kind === 'categories')!;
  const steps = siteDeviation(added.noise, perCount, question.minSites) * Math.sqrt(islands);
  return [
    opened,
    `differential privacy: the answer says at most ε ${added.epsilon.toFixed(2)} at δ ${added.delta} about any one row, shared out evenly among ${count(measures.length, 'statistic')}`,
    `noise moves each count by ± ${integer(Math.ceil((1.96 * steps) / perCount.scale))} at most, in 95 of 100 cases: with fewer columns and statistics by less`,
  ];
}

/** How many have answered, and how exact that is. */
export const promiseOf = ({ sites, minCount, privacy }: Answer): string =>
  privacy === undefined
    ? `${count(sites, 'site')}, without noise; counts below ${minCount} are not shown, nor those that would give them away`
    : `${count(sites, 'site')}, ε ${privacy.epsilon.toFixed(2)} at δ ${privacy.delta}; ± is how far noise may have moved a number, in 95 of 100 cases`;

const BAR = 30;

/** An answer as a table for a terminal. Names of columns and categories are the host's own. */
export function answerLines(answer: Answer): readonly string[] {
  const { columns } = answer;
  return [
    promiseOf(answer),
    ...columns.flatMap((column) => {
      const lines = answerTable(column);
      const most = Math.max(1, ...lines.map(({ bar = 0 }) => bar));
      return [
        '',
        column.column,
        ...lines.map(({ name, text, bar = 0 }) =>
          `  ${name.padEnd(20)} ${text.padEnd(22)} ${'▇'.repeat(Math.round((BAR * bar) / most))}`.trimEnd(),
        ),
      ];
    }),
  ];
}

/** A line of an answer for people; `bar` is a count that is compared with its neighbours. */
export interface AnswerLine {
  readonly name: string;
  readonly text: string;
  readonly bar?: number;
}

export const answerTable = (answer: NumbersAnswer | CategoriesAnswer): readonly AnswerLine[] =>
  'categories' in answer ? categoryLines(answer) : numberLines(answer);

function numberLines(answer: NumbersAnswer): readonly AnswerLine[] {
  const { range, mean, deviation, quantiles = [], histogram = [] } = answer;
  const [low, high] = range;
  const rows = (name: string, estimate: Estimate): AnswerLine => ({ name, text: rowsText(estimate) });
  const unusual = [
    ['missing', answer.missing],
    ['no number', answer.unreadable],
    [`below ${low}`, answer.below],
    [`above ${high}`, answer.above],
  ] as const;
  return [
    rows('rows', answer.count),
    ...unusual.filter(([, { value }]) => value !== 0).map(([name, estimate]) => rows(name, estimate)),
    ...(mean === undefined ? [] : [{ name: 'mean', text: estimateText(mean) }]),
    ...(deviation === undefined ? [] : [{ name: 'standard deviation', text: estimateText(deviation) }]),
    ...quantiles.map(({ at, value, from, to }) => ({
      name: at === 0.5 ? 'median' : `${short(100 * at)} % are below`,
      text: value === null ? 'too few rows' : `${short(value)} (${short(from)} to ${short(to)})`,
    })),
    ...histogram.map((bin) => ({
      ...rows(`${short(bin.from)} to ${short(bin.to)}`, bin.count),
      bar: bin.count.value ?? 0,
    })),
  ];
}

function categoryLines({ count: all, missing, categories }: CategoriesAnswer): readonly AnswerLine[] {
  return [
    { name: 'rows', text: rowsText(all) },
    ...(missing.value === 0 ? [] : [{ name: 'missing', text: rowsText(missing) }]),
    ...categories
      .filter(({ name, count: rows }) => name !== null || rows.value !== 0)
      .map(({ name, count: rows, share }) => ({
        name: name ?? 'all others',
        text: `${rowsText(rows)}${share === null ? '' : `, ${(100 * share).toFixed(1)} %`}`,
        bar: rows.value ?? 0,
      })),
  ];
}

const rowsText = ({ value, plusMinus }: Estimate): string =>
  value === null ? 'not shown' : `${integer(value)}${moved(Math.ceil(plusMinus))}`;

const estimateText = ({ value, plusMinus }: Estimate): string =>
  value === null ? 'too few rows' : `${short(value)}${moved(plusMinus)}`;

const moved = (plusMinus: number): string => (plusMinus === 0 ? '' : ` ± ${Number(plusMinus.toPrecision(2))}`);

const short = (value: number): string => String(Number(value.toPrecision(5)));

/** The same, one number a line, for a spreadsheet: empty where it is not shown. */
export function answerCsv({ columns }: Answer): string {
  const lines: (readonly (string | number | null)[])[] = [
    ['column', 'statistic', 'from', 'to', 'value', 'plus_minus_95'],
  ];
  for (const column of columns) {
    const add = (
      statistic: string,
      { value, plusMinus }: Estimate,
      from: number | null = null,
      to: number | null = null,
    ) => lines.push([column.column, statistic, from, to, value, plusMinus]);
    add('count', column.count);
    add('missing', column.missing);
    if ('categories' in column) {
      for (const { name, count: rows } of column.categories) add(name === null ? 'others' : `category ${name}`, rows);
      continue;
    }
    add('unreadable', column.unreadable);
    add('below', column.below, null, column.range[0]);
    add('above', column.above, column.range[1]);
    if (column.mean !== undefined) add('mean', column.mean);
    if (column.deviation !== undefined) add('deviation', column.deviation);
    for (const { at, value, from, to } of column.quantiles ?? [])
      lines.push([column.column, `quantile ${at}`, from, to, value, null]);
    for (const { from, to, count: rows } of column.histogram ?? []) add('bin', rows, from, to);
  }
  return lines.map((line) => `${csvRow(line)}\n`).join('');
}

/** What a question's run does, for its page. */
export function questionSentence(state: RunLine['state'], there: number, expected: number, reason: string): string {
  switch (state) {
    case 'preparing':
    case 'gathering':
    case 'measuring':
      return `It waits for sites that answer: ${there} of ${expected} are there.`;
    case 'training':
    case 'concluding':
      return `${count(there, 'site')} ${there === 1 ? 'answers' : 'answer'}.`;
    case 'paused':
    case 'suspended':
      return `It waits, and nothing is opened. ${reason}`.trim();
    case 'finished':
      return 'It is answered: report.html, answer.json and answer.csv are in its folder.';
    case 'interrupted':
      return 'It was stopped before it was answered.';
    case 'failed':
      return `It has no answer: ${reason}.`;
  }
}
