import type { RunLine } from '../../api/schemas/runs.ts';
import type {
  Answer,
  CategoriesAnswer,
  Estimate,
  NumbersAnswer,
} from '../../exchange/privacy/federated-analytics/answer.ts';
import { measuresOf, noiseOf, siteDeviation } from '../../exchange/privacy/federated-analytics/measures.ts';
import type { AnalyticsJob } from '../../exchange/protocol/run-file/job.ts';
import { csvRow } from '../../util/csv.ts';
import { count, integer } from '../../util/format.ts';

/** Notices at the start of a federated query about its privacy guarantee and its accuracy. */
export function questionNotices({ question, islands }: AnalyticsJob): readonly string[] {
  const measures = measuresOf(question);
  const added = noiseOf(question, measures);
  const opened = `sums are revealed only over at least ${question.minSites} sites, and no single site's numbers are visible`;
  if (added === undefined)
    return [
      opened,
      'without noise the answer is exact and can reveal a row to anyone who knows the other rows: question.differentialPrivacy: { epsilon: 1 } protects single rows',
    ];
  const perCount = measures.find(({ kind }) => kind === 'count' || kind === 'categories')!;
  const steps = siteDeviation(added.noise, perCount, question.minSites) * Math.sqrt(islands);
  return [
    opened,
    `differential privacy: the answer has ε ${added.epsilon.toFixed(2)} at δ ${added.delta} for any one row, split evenly among ${count(measures.length, 'statistic')}`,
    `noise moves each count by at most ± ${integer(Math.ceil((1.96 * steps) / perCount.scale))} with 95 % probability; fewer columns and statistics reduce it`,
  ];
}

/** How many sites answered, and how accurate the answer is. */
export const accuracyNote = ({ sites, minCount, privacy }: Answer): string =>
  privacy === undefined
    ? `${count(sites, 'site')}, without noise; counts below ${minCount} are not shown, nor counts that would reveal them`
    : `${count(sites, 'site')}, ε ${privacy.epsilon.toFixed(2)} at δ ${privacy.delta}; ± is the 95 % interval of the noise`;

const BAR = 30;

/** An answer as a terminal table. Column and category names come from the host's run file. */
export function answerLines(answer: Answer): readonly string[] {
  const { columns } = answer;
  return [
    accuracyNote(answer),
    ...columns.flatMap((column) => {
      const lines = answerTable(column);
      const max = Math.max(1, ...lines.map(({ bar = 0 }) => bar));
      return [
        '',
        column.column,
        ...lines.map(({ name, text, bar = 0 }) =>
          `  ${name.padEnd(20)} ${text.padEnd(22)} ${'▇'.repeat(Math.round((BAR * bar) / max))}`.trimEnd(),
        ),
      ];
    }),
  ];
}

/** One row of an answer table. `bar` is a count to draw as a bar. */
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
    ['not a number', answer.unreadable],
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
  value === null ? 'not shown' : `${integer(value)}${margin(Math.ceil(plusMinus))}`;

const estimateText = ({ value, plusMinus }: Estimate): string =>
  value === null ? 'too few rows' : `${short(value)}${margin(plusMinus)}`;

const margin = (plusMinus: number): string => (plusMinus === 0 ? '' : ` ± ${Number(plusMinus.toPrecision(2))}`);

const short = (value: number): string => String(Number(value.toPrecision(5)));

/** An answer as CSV, one number per row. Suppressed values are empty. */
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

/** The status sentence of a federated query, for the dashboard. */
export function questionSentence(state: RunLine['state'], joined: number, expected: number, reason: string): string {
  switch (state) {
    case 'preparing':
    case 'gathering':
    case 'measuring':
      return `Waiting for sites: ${joined} of ${expected} have joined.`;
    case 'training':
    case 'concluding':
      return `${count(joined, 'site')} ${joined === 1 ? 'is' : 'are'} answering.`;
    case 'paused':
    case 'suspended':
      return `The question is paused, and no sum has been revealed. ${reason}`.trim();
    case 'finished':
      return 'The question is answered: report.html, answer.json and answer.csv are in the run folder.';
    case 'interrupted':
      return 'The question was stopped before it was answered.';
    case 'failed':
      return `The question has no answer: ${reason}.`;
  }
}
