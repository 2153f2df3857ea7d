import type { Figure } from '../common/figures.ts';
import type { Results } from './pool.ts';
import type { Row, Section } from './section.ts';
import type { Trial, TrialResult } from './trial.ts';

/** Figures of the quality benchmark. Losses are on the test split. */

interface Summary {
  readonly row: Row;
  readonly results: readonly TrialResult[];
}

const mean = (values: readonly number[]): number => values.reduce((sum, x) => sum + x, 0) / values.length;

/** The rows that have results. */
const summariesOf = ({ rows, seeds }: Section, results: Results): readonly Summary[] =>
  rows
    .map((row) => ({ row, results: seeds.flatMap((seed) => results.of({ ...row.trial, seed }) ?? []) }))
    .filter((summary) => summary.results.length > 0);

/** The row's explicit baseline, else data-parallel with the same island count, else the section's baseline. */
function baselineOf(section: Section, summaries: readonly Summary[], row: Row): Summary | undefined {
  if (row.beside !== undefined) return summaries.find((s) => s.row.name === row.beside);
  const parallel = summaries.find((s) => s.row.name === `data-parallel, ${row.trial.islands}`);
  return parallel ?? summaries.find((s) => s.row.name === section.baseline);
}

/** Gap between the mean losses, over the seeds that both rows have. */
function gapFigure(id: string, own: Summary, beside: Summary, target?: number): Figure {
  const seeds = Math.min(own.results.length, beside.results.length);
  const lossOf = ({ results }: Summary) => mean(results.slice(0, seeds).map(({ test }) => test));
  const value = 100 * (lossOf(own) / lossOf(beside) - 1);
  const size = `${(own.results[0]!.parameters / 1e6).toFixed(2)} M parameters`;
  const caveat = isAveraged(own.row.trial) && !isAveraged(beside.row.trial) ? `; ${ONE_SIDED}` : '';
  const judged =
    target === undefined ? { target: null, met: null } : { target: `≤ +${target} %`, met: value <= target };
  return { id, value, unit: '%', ...judged, note: `${size}, against ${beside.row.name}${caveat}` };
}

const slug = (name: string): string => name.toLowerCase().replaceAll(/[^a-z0-9.]+/g, '-');

export function figuresOf(sections: readonly Section[], results: Results): readonly Figure[] {
  return sections.flatMap((section) => {
    const summaries = summariesOf(section, results);
    return summaries.flatMap((own): readonly Figure[] => {
      const { row } = own;
      const id = `quality.${section.id}.${slug(row.name)}`;
      const losses = own.results.map(({ test }) => test);
      const spread = (Math.max(...losses) - Math.min(...losses)) / 2;
      const note = losses.length === 1 ? 'one seed' : `± ${spread.toFixed(4)}, ${losses.length} seeds`;
      const loss: Figure = { id, value: mean(losses), unit: 'nats/token', target: null, met: null, note };
      const beside = baselineOf(section, summaries, row);
      if (beside === undefined || beside === own || row.trial.who !== 'islands') return [loss];
      const second = summaries.filter((other) => other.row.name === row.alsoBeside);
      return [
        loss,
        gapFigure(`${id}.gap`, own, beside, row.target),
        ...second.map((other) => gapFigure(`${id}.second-gap`, own, other)),
        ...byteFigures(id, row.trial, own.results),
      ];
    });
  });
}

const ONE_SIDED = 'not like for like: only this side averages its last weights';
const isAveraged = ({ outer }: Pick<Trial, 'outer'>): boolean => (outer.tailAverage ?? 0) > 0;

type Traffic = Pick<TrialResult, 'parameters' | 'bytesPerIsland'>;

/** Mean bytes per island, including the averaged model, which each island downloads once in float32. */
function bytesOf(trial: Pick<Trial, 'outer' | 'who'>, results: readonly Traffic[]): number {
  const averaged = trial.who !== 'together' && isAveraged(trial) ? 4 * results[0]!.parameters : 0;
  return mean(results.map(({ bytesPerIsland }) => bytesPerIsland)) + averaged;
}

/** Traffic reduction relative to uploading and downloading gradients in every step. */
export function byteFigures(
  id: string,
  trial: Pick<Trial, 'outer' | 'steps' | 'who'>,
  results: readonly Traffic[],
): readonly Figure[] {
  const { parameters } = results[0]!;
  const bytes = bytesOf(trial, results);
  return Object.entries({ float32: 4, bf16: 2 }).map(([type, size]) => ({
    id: `${id}.fewer-bytes.${type}`,
    value: (2 * size * parameters * trial.steps) / bytes,
    unit: '×',
    target: null,
    met: null,
    note: `against ${type} gradients in every step${isAveraged(trial) ? '; includes the final averaged model' : ''}`,
  }));
}
