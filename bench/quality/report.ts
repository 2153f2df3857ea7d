import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { writeFileAtomic } from '../../src/util/files.ts';
import { figureName } from '../common/aliases.ts';
import type { Figure } from '../common/figures.ts';
import { lineChart, type Series } from './chart.ts';
import type { Results } from './pool.ts';
import type { Row, Section } from './section.ts';
import type { Trial, TrialResult } from './trial.ts';

/** Tables, plots and figures of the quality benchmark. Losses are on the test split unless a section says otherwise. */

interface Summary {
  readonly row: Row;
  /** Empty if the row is carried over from the existing report. */
  readonly results: readonly (TrialResult & { readonly loss: number })[];
  /** On the section's split. */
  readonly loss: number;
  /** Half the range over seeds. */
  readonly spread: number;
  /** The row's line in the existing report. */
  readonly written: string | undefined;
}

/** The lines of the existing report, by section id and then by their label: a row's name, or that of a second gap. */
type Page = ReadonlyMap<string, ReadonlyMap<string, string>>;

export function readPage(folder: string): Page {
  const file = path.join(folder, 'quality.md');
  if (!existsSync(file)) return new Map();
  const [, ...parts] = readFileSync(file, 'utf8').split(/^## .*\n/m);
  return new Map(
    parts.map((part) => {
      const [, id] = /^`(.*)`$/m.exec(part)!;
      const lines = [...part.matchAll(/^(?:\| (.+?) \||- (.+):).*$/gm)];
      return [id!, new Map(lines.map(([line, row, gap]) => [(row ?? gap!).trim(), line]))];
    }),
  );
}

const mean = (values: readonly number[]): number => values.reduce((sum, x) => sum + x, 0) / values.length;

/** New results replace a written row once all its seeds are done. */
function summariesOf({ id, rows, seeds, half }: Section, results: Results, page: Page): readonly Summary[] {
  return rows.flatMap((row): readonly Summary[] => {
    const found = seeds
      .flatMap((seed) => results.of({ ...row.trial, seed }) ?? [])
      .map((result) => ({ ...result, loss: result[half ?? 'test'] }));
    const written = page.get(id)?.get(row.name);
    if (written !== undefined && found.length < seeds.length) {
      const loss = Number.parseFloat(written.split(' | ')[1]!);
      return [{ row, results: [], loss, spread: 0, written }];
    }
    if (found.length === 0) return [];
    const losses = found.map(({ loss }) => loss);
    return [
      {
        row,
        results: found,
        loss: mean(losses),
        spread: (Math.max(...losses) - Math.min(...losses)) / 2,
        written: undefined,
      },
    ];
  });
}

/** The row's explicit baseline, else data-parallel with the same island count, else the section's baseline. */
function baselineOf(section: Section, summaries: readonly Summary[], row: Row): Summary | undefined {
  if (row.beside !== undefined) return summaries.find((s) => s.row.name === row.beside);
  const parallel = summaries.find((s) => s.row.name === `data-parallel, ${row.trial.islands}`);
  return parallel ?? summaries.find((s) => s.row.name === section.baseline);
}

/** Relative gap between the mean losses, over the seeds that both rows have. */
function gapOf(own: Pick<Summary, 'loss' | 'results'>, beside: Summary): number {
  const seeds = Math.min(own.results.length, beside.results.length);
  if (seeds === 0) return own.loss / beside.loss - 1;
  const first = ({ results }: Pick<Summary, 'results'>) => mean(results.slice(0, seeds).map(({ loss }) => loss));
  return first(own) / first(beside) - 1;
}

const slug = (name: string): string => name.toLowerCase().replaceAll(/[^a-zητμα0-9.]+/g, '-');

/** Figures for rows with local results; rows that exist only in the report are skipped. */
export function figuresOf(sections: readonly Section[], results: Results, page: Page): readonly Figure[] {
  return sections.flatMap((section) => {
    const summaries = summariesOf(section, results, page);
    return summaries.flatMap(({ row, loss: value, spread, results: found }): readonly Figure[] => {
      if (found.length === 0) return [];
      const id = `quality.${figureName(section.id)}.${slug(row.name)}`;
      const plain = { target: null, met: null };
      const loss: Figure = {
        id,
        value,
        unit: 'nats/token',
        ...plain,
        note: found.length === 1 ? 'one seed' : `± ${spread.toFixed(4)}, ${found.length} seeds`,
      };
      const beside = baselineOf(section, summaries, row);
      if (beside === undefined || beside.row === row || row.trial.who !== 'islands') return [loss];
      const gap = 100 * gapOf({ loss: value, results: found }, beside);
      const target = row.target ?? null;
      const met = target === null ? null : gap <= target;
      const shown = target === null ? null : `≤ +${target} %`;
      const against: Figure = {
        id: `${id}.gap`,
        value: gap,
        unit: '%',
        target: shown,
        met,
        note: `${(found[0]!.parameters / 1e6).toFixed(2)} M parameters, against ${beside.row.name}${
          isAveraged(row.trial) && !isAveraged(beside.row.trial) ? `; ${ONE_SIDED}` : ''
        }`,
      };
      return [loss, against, ...byteFigures(id, row.trial, found)];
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

/** Rows without local results are copied from the existing report. */
export function writeReport(folder: string, sections: readonly Section[], results: Results, page: Page): void {
  const parts = sections
    .map((section) => [section, summariesOf(section, results, page)] as const)
    .filter(([, summaries]) => summaries.length > 0)
    .map(([section, summaries]) => sectionText(folder, section, summaries, page));
  writeFileAtomic(path.join(folder, 'quality.md'), `${HEAD}\n${parts.join('\n')}`);
}

const HEAD = `# Training quality across islands

\`npm run bench quality\` writes this page. The published figures are in docs/results/training.md. Only sections that
you have measured have a table. The benchmark has more, such as
\`codecs\`, \`attacks\` and \`strategies\`: run one with \`-- --only SECTION\` to add its table.
An interrupted benchmark resumes, and rows that it has not measured again are kept. \`-- --short\` runs a small subset.

**Method.** Each run with M islands is compared with one synchronous data-parallel run with M times the batch size. Both use
the same number of optimizer steps and tokens, initial weights, text and cosine learning rate schedule. H is the number of
steps between two merges. Runs use virtual time, with real models and the real coordinator, merging and codecs.

**Settings.** In the \`default-…\` and \`endless\` sections, islands use the run file's defaults.
The other sections use fixed settings with int4 updates.
The baseline's learning rate was tuned on the validation split. At 1,600 steps it is the best of two values for 4 workers and
of three for 8, and extrapolated for 16. *One-worker MuLoCo, M* is a second baseline: data-parallel training with M workers plus
an outer optimizer. From 1,600 steps on, islands and baselines all end with the same average of their last weights.

**Models.** The models are Llamas, trained with Muon on six novels, with 8 sequences per step and island. The small model has 2
layers of width 64, a context of 64 and a vocabulary of 512 (0.14 M parameters). The wide model has width 256 (1.7 M).

**Losses** are the mean cross-entropy of the merged model on the test split, in nats per token. Each value is the mean of three
seeds ± half their range, unless a row says otherwise. The *gap* compares the means.

**Traffic.** *MB per island* is the payload that an island sends and receives, including the final averaged model in float32.
*Fewer bytes* compares it with uploading and downloading float32 gradients in every step; against bf16 gradients, the saving is
half as large. For one-worker MuLoCo, only the outer step is counted.

**Overlap.** Islands wait for each merge, except in the \`default-overlap\` sections. There a merge arrives a fixed number of steps
after the upload, and *goodput* is the share of time spent on steps that are merged.
`;

function sectionText(folder: string, section: Section, summaries: readonly Summary[], page: Page): string {
  const bytesMatter = summaries.some(({ row }) => row.trial.who === 'islands');
  const flow = ['lost', 'default-overlap-1600'].includes(section.id);
  const heads = [
    '',
    section.half === undefined ? 'loss' : 'loss (validation split)',
    'gap',
    ...(bytesMatter ? ['MB per island', 'fewer bytes'] : []),
    ...(flow ? ['goodput', 'virtual time'] : []),
  ];
  const lines = summaries.map((summary) => {
    const { row, results, loss, spread, written } = summary;
    if (written !== undefined) return written;
    const beside = baselineOf(section, summaries, row);
    const gap = beside === undefined || beside === summary ? '' : percent(gapOf(summary, beside));
    const [first] = results;
    const bytes = bytesOf(row.trial, results);
    const parallel = 8 * first!.parameters * row.trial.steps;
    const cells = [
      row.name,
      `${loss.toFixed(4)}${results.length > 1 ? ` ± ${spread.toFixed(4)}` : ''}${seedsNote(results.length)}`,
      gap,
      ...(bytesMatter
        ? [bytes === 0 ? '' : (bytes / 1e6).toFixed(2), bytes === 0 ? '' : `${Math.round(parallel / bytes)} ×`]
        : []),
      ...(flow
        ? [
            percentPlain(mean(results.map(({ goodput }) => goodput))),
            `${Math.round(mean(results.map(({ virtualS }) => virtualS)))} s`,
          ]
        : []),
    ];
    return `| ${cells.join(' | ')} |`;
  });
  const plot = plotOf(folder, section, summaries);
  return `## ${section.title}\n\`${section.id}\`\n\n${plot}| ${heads.join(' | ')} |\n|${heads.map(() => ' --- |').join('')}\n${lines.join('\n')}\n${secondGaps(summaries, page.get(section.id))}`;
}

/** One line for each row that has a second baseline. */
function secondGaps(summaries: readonly Summary[], written: ReadonlyMap<string, string> | undefined): string {
  const lines = summaries.flatMap((own) => {
    const beside = summaries.find(({ row }) => row.name === own.row.alsoBeside);
    if (beside === undefined) return [];
    const label = `*${own.row.name}* vs. *${beside.row.name}*`;
    // The written gap was paired by seed, which the rounded means of written rows no longer allow.
    const kept = own.written !== undefined && beside.written !== undefined ? written?.get(label) : undefined;
    return [`${kept ?? `- ${label}: ${percent(gapOf(own, beside))}`}\n`];
  });
  return lines.length === 0 ? '' : `\n${lines.join('')}`;
}

const seedsNote = (seeds: number): string => (seeds >= 3 ? '' : seeds === 2 ? ', two seeds' : ', one seed');
const percent = (share: number): string => `${share < 0 ? '−' : '+'}${Math.abs(100 * share).toFixed(2)} %`;
const percentPlain = (share: number): string => `${(100 * share).toFixed(1)} %`;

/** Writes an SVG plot if the section's rows lie along an axis. @returns the Markdown that embeds it */
function plotOf(folder: string, section: Section, summaries: readonly Summary[]): string {
  const series = seriesOf(section, summaries);
  if (series === undefined) return '';
  const file = `quality-${section.id}.svg`;
  const options = { title: section.title, yLabel: 'loss, nats per token', width: 720, height: 340 };
  const [svg] = lineChart(series.lines, { ...options, xLabel: series.xLabel }).split('</svg>');
  const legend = series.lines
    .map(
      ({ name, color }, i) =>
        `<text x="${430 + 140 * (i % 2)}" y="${50 + 16 * Math.floor(i / 2)}" style="fill:${color};font-weight:600">${name}</text>`,
    )
    .join('');
  const style =
    '<style>text{font:12px system-ui,sans-serif;fill:#444}.title{font-weight:600}.grid{stroke:#ddd}</style>';
  const sized = svg!.replace('<svg ', '<svg xmlns="http://www.w3.org/2000/svg" width="720" height="340" ');
  const back = '<rect width="720" height="340" fill="#fff"/>';
  writeFileAtomic(path.join(folder, file), `${sized.replace(/>\n/, `>${style}${back}\n`)}${legend}</svg>\n`);
  return `![${section.title}](${file})\n\n`;
}

/** Colors are assigned from the last series, which is the section's subject. */
const COLORS = ['#c2410c', '#0369a1', '#334155'] as const;

function seriesOf(
  { axis }: Section,
  summaries: readonly Summary[],
): { readonly xLabel: string; readonly lines: readonly Series[] } | undefined {
  if (axis === undefined) return undefined;
  const scale = (x: number): number => (axis.logarithmic === true ? Math.log10(x) : x);
  const placed = Map.groupBy(
    summaries.filter(({ row }) => row.x !== undefined),
    ({ row }) => row.line ?? '4 islands',
  );
  const lines = [...placed].reverse().flatMap(([name, own], i): readonly Series[] => {
    const points = own.map(({ row, loss }) => [scale(row.x!), loss] as const);
    return points.length < 2 ? [] : [{ name, color: COLORS[i]!, points, dots: true }];
  });
  return { xLabel: axis.logarithmic === true ? `log₁₀ of ${axis.label}` : axis.label, lines };
}
