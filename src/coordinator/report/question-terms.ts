import {
  COUNTED,
  centreOf,
  hasDeviation,
  type Measure,
  measuresOf,
  noiseOf,
  numbersIn,
} from '../../exchange/privacy/federated-analytics/measures.ts';
import type { AnalyticsJob } from '../../exchange/protocol/run-file/job.ts';
import { isNumericColumn, type Question, type QuestionColumn } from '../../exchange/protocol/run-file/question.ts';
import { count, integer } from '../../util/format.ts';

/** The terms of a federated query, for a site's review. */
export function questionTerms({ question, islands }: AnalyticsJob): readonly (readonly [string, string])[] {
  const measures = measuresOf(question);
  const added = noiseOf(question, measures);
  return [
    ['asks', "for statistics of this site's table; no model is trained"],
    ...Object.entries(question.columns).map(([name, column]) => ['reads', `${name}: ${wanted(column)}`] as const),
    [
      'sends',
      `${count(numbersIn(measures), 'number')} in total, summed over the rows; no row and nothing else from the table`,
    ],
    [
      'the host sees',
      `sums over at least ${question.minSites} sites, and no number of this site alone; the other sites see the same`,
    ],
    ['and', 'when this site takes part, and how long it computed'],
    [
      'noise',
      added === undefined
        ? 'none: anyone who knows all rows but one, or repeats the question with other sites, can learn about single rows'
        : `ε ${added.epsilon.toFixed(2)} at δ ${added.delta} for any one row; ε adds up over several questions`,
    ],
    ['ends', `after one answer; ${count(islands, 'site')} are expected`],
  ];
}

function wanted(column: QuestionColumn): string {
  if (!isNumericColumn(column)) return `how many rows have ${column.categories.join(', ')}, another value, or none`;
  const { range, bins, mean } = column;
  const statistics = [
    'how many rows have a number',
    ...(mean ? ['its mean'] : []),
    ...(hasDeviation(column) ? ['its standard deviation'] : []),
    ...(bins === undefined ? [] : [`a histogram of ${count(bins, 'bin')}`]),
  ];
  return `${statistics.join(', ')}; from ${range[0]} to ${range[1]}`;
}

/** The exact numbers that this site would contribute to the sum, in their original units. */
export function numberLines(question: Question, numbers: Float64Array): readonly string[] {
  return measuresOf(question).flatMap((measure) => {
    const { column, first, cells, scale } = measure;
    const own = Array.from(numbers.subarray(first, first + cells), (steps) => steps / scale);
    return `  ${`${column}, ${KINDS[measure.kind]}`.padEnd(28)} ${named(question, measure, own)}`;
  });
}

const KINDS = {
  count: 'rows',
  sum: 'sum',
  squares: 'sum of squares',
  bins: 'rows in each bin',
  categories: 'rows',
} as const;

function named({ columns }: Question, { column, kind }: Measure, own: readonly number[]): string {
  const definition = columns[column]!;
  const labelled = (names: readonly string[]): string => own.map((n, i) => `${names[i]} ${integer(n)}`).join(', ');
  if (!isNumericColumn(definition)) return labelled([...definition.categories, 'others', 'missing']);
  if (kind === 'count') return labelled([...COUNTED]);
  if (kind === 'bins') return own.map(integer).join(' ');
  return `${own[0]}, of the ${kind === 'sum' ? 'differences' : 'squared differences'} from ${centreOf(definition.range)}`;
}
