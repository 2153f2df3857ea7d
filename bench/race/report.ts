/** The figures of each side, and the same as Markdown tables for docs/results/. */
import type { Figure } from '../common/figures.ts';
import { PHASES, type Run } from './runs.ts';
import { describeTimes, medianOf } from './verdict.ts';

export interface Side {
  /** Under `race.`, such as `pretraining.torchft`. */
  readonly id: string;
  /** The first two cells of its rows, by which scripts/generate/write-charts.ts finds them. */
  readonly task: string;
  readonly label: string;
  readonly runs: readonly Run[];
}

interface Column {
  readonly id: string;
  readonly heading: string;
  readonly unit: string;
  readonly digits: number;
  /** NaN if the side has none. */
  value(runs: readonly Run[]): number;
  note(runs: readonly Run[]): string;
}

const COSTS: readonly Column[] = [
  {
    ...{ id: 'time', heading: 'Time, s', unit: 's', digits: 0 },
    value: (runs) => medianOf(runs, 'wallS'),
    note: (runs) => `whole command: ${describeTimes(runs, 'wallS')}`,
  },
  {
    ...{ id: 'loss', heading: 'Test loss', unit: 'nats/token', digits: 3 },
    value: (runs) => medianOf(runs, 'loss'),
    note: () => 'of the saved model, by transformers; one seed',
  },
  {
    ...{ id: 'upload', heading: 'Upload, MB', unit: 'MB', digits: 0 },
    value: (runs) => medianOf(runs, 'uploadBytes') / 1e6,
    note: () => 'per home',
  },
  {
    ...{ id: 'cpu', heading: 'CPU time, s', unit: 's', digits: 1 },
    value: (runs) => medianOf(runs, 'cpuS'),
    note: () => 'of all machines',
  },
  {
    ...{ id: 'energy', heading: 'Modelled energy, Wh', unit: 'Wh', digits: 3 },
    value: (runs) => medianOf(runs, 'energyWh'),
    note: () => "modelled from each machine's CPU and wall time",
  },
];

/** Of one run, so that the phases add up: the one with the median time, or the slower of the middle two. */
const SECONDS: readonly Column[] = PHASES.map((phase) => ({
  id: `seconds.${phase}`,
  heading: `${phase === 'exchange' ? 'Exchange or waiting' : phase[0]!.toUpperCase() + phase.slice(1)}, s`,
  unit: 's',
  digits: 1,
  value: (runs) => runs.toSorted((a, b) => a.wallS - b.wallS)[runs.length >> 1]!.phases?.[phase] ?? Number.NaN,
  note: () => "mean of the islands' traces",
}));

export const sideFigures = ({ id, runs }: Side): readonly Figure[] =>
  [...COSTS, ...SECONDS].flatMap(({ unit, ...column }) => {
    const value = column.value(runs);
    const figure = { id: `race.${id}.${column.id}`, value, unit, target: null, met: null, note: column.note(runs) };
    return Number.isNaN(value) ? [] : [figure];
  });

function markdown(sides: readonly Side[], columns: readonly Column[]): string {
  const headings = ['Task', 'Side', ...columns.map(({ heading }) => heading)];
  const rows = sides.flatMap(({ task, label, runs }) => {
    const cells = columns.map(({ value, digits }) => value(runs).toFixed(digits).replace('NaN', ''));
    return cells.join('') === '' ? [] : [[task, label, ...cells]];
  });
  return [headings, headings.map(() => '---'), ...rows].map((cells) => `| ${cells.join(' | ')} |\n`).join('');
}

export const tables = (sides: readonly Side[]): string => `${markdown(sides, COSTS)}\n${markdown(sides, SECONDS)}`;
