import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { writeFileAtomic } from '../../src/util/files.ts';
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

/** A section parsed from the existing report. */
interface WrittenSection {
  /** Table lines by row name. */
  readonly rows: ReadonlyMap<string, string>;
  /** Note on a section that was measured with older settings. Kept as long as any of its old rows is. */
  readonly caveat: string | undefined;
}
type Page = ReadonlyMap<string, WrittenSection>;

export function readPage(folder: string): Page {
  const file = path.join(folder, 'quality.md');
  if (!existsSync(file)) return new Map();
  const [, ...parts] = readFileSync(file, 'utf8').split(/^## .*\n/m);
  return new Map(
    parts.map((part) => {
      const rows = part.split('\n').filter((line) => /^\| [^-]/.test(line));
      const [, id, caveat] = /^`(.*)`(?: · (.*))?$/m.exec(part)!;
      return [id!, { rows: new Map(rows.map((line) => [line.split(' | ')[0]!.slice(2).trim(), line])), caveat }];
    }),
  );
}

const mean = (values: readonly number[]): number => values.reduce((sum, x) => sum + x, 0) / values.length;

/**
 * New results replace a written row once all its seeds are done. In a section with a caveat they do so only once all
 * rows are done, so that old and new settings are never mixed.
 */
function summariesOf({ id, rows, seeds, half }: Section, results: Results, page: Page): readonly Summary[] {
  const foundOf = (row: Row) =>
    seeds
      .flatMap((seed) => results.of({ ...row.trial, seed }) ?? [])
      .map((result) => ({ ...result, loss: result[half ?? 'test'] }));
  const old = page.get(id)?.caveat !== undefined && rows.some((row) => foundOf(row).length < seeds.length);
  return rows.flatMap((row): readonly Summary[] => {
    const found = old ? [] : foundOf(row);
    const written = page.get(id)?.rows.get(row.name);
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
      const id = `quality.${section.id}.${slug(row.name)}`;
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
      const target = targetOf(section, row);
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

/** Traffic reduction relative to uploading and downloading gradients in every step. */
export function byteFigures(
  id: string,
  trial: Pick<Trial, 'outer' | 'steps'>,
  results: readonly Pick<TrialResult, 'parameters' | 'bytesPerIsland'>[],
): readonly Figure[] {
  const { parameters } = results[0]!;
  // The averaged model is downloaded once, in float32.
  const bytes = mean(results.map(({ bytesPerIsland }) => bytesPerIsland)) + (isAveraged(trial) ? 4 * parameters : 0);
  return Object.entries({ float32: 4, bf16: 2 }).map(([type, size]) => ({
    id: `${id}.fewer-bytes.${type}`,
    value: (2 * size * parameters * trial.steps) / bytes,
    unit: '×',
    target: null,
    met: null,
    note: `against ${type} gradients in every step${isAveraged(trial) ? '; includes the final averaged model' : ''}`,
  }));
}

/** Target gap to data-parallel in percent. In the main sections: 2.8 below 1,600 steps, otherwise 0.5. */
export function targetOf({ id }: Section, { trial, name, target }: Row): number | null {
  if (target !== undefined) return target;
  if (!id.startsWith('main') || trial.inner.kind !== 'muon') return null;
  if (trial.islands !== 4 && trial.islands !== 8) return null;
  return name.startsWith('DiLoCo') || name.startsWith('decoupled') ? (trial.steps >= 1600 ? 0.5 : 2.8) : null;
}

/** Rows without local results are copied from the existing report. */
export function writeReport(folder: string, sections: readonly Section[], results: Results, page: Page): void {
  const parts = sections
    .map((section) => [section, summariesOf(section, results, page)] as const)
    .filter(([, summaries]) => summaries.length > 0)
    .map(([section, summaries]) => sectionText(folder, section, summaries, page.get(section.id)?.caveat));
  writeFileAtomic(path.join(folder, 'quality.md'), `${HEAD}\n${parts.join('\n')}`);
}

const HEAD = `# Training quality across islands

Generated by \`npm run bench quality\`. \`-- --short\` runs a small subset in a few minutes, and \`-- --only SECTION\` runs one
section. An interrupted benchmark resumes, and rows that it has not measured are kept as written here.

**Method.** Each run with M islands is compared with one synchronous data-parallel run with M times the batch size. Both use
the same number of optimizer steps and tokens, initial weights, text and learning rate schedule (20 warm-up steps, cosine decay
to 5 %). Each uses its best inner optimizer from an equal number of trials (the \`tuning\` sections). Also shown are the untrained
model, one island alone (1/M of the tokens), and one machine with M times as many steps.

Losses are the mean cross-entropy of the *merged* model, in nats per token. Settings were tuned on the validation split, and
results are on the test split. Each value is the mean of three seeds ± half their range, unless a row says otherwise; gaps
compare the means. Runs use virtual time with real models and the real coordinator and island state machines, merging and
codecs. An island applies a merged fragment at the end of the step in which it arrives. Runs with too few merged tokens are
invalid and omitted.

**Models.** Llama architecture, with 8 sequences per step and island. Small: 2 layers of width 64, context 64, vocabulary 512,
0.14 M parameters. Medium: 5 layers of width 128, context 128, vocabulary 1,024, 1.14 M parameters. Wide: the small
model at width 256, 1.7 M parameters. The inner optimizer is Muon
with three Newton–Schulz steps, unless a row says AdamW.

**Two kinds of section.** The \`default-…\` and \`endless\` sections use exactly the run-file defaults, with two bits per value
([the default rule](../../docs/design/decisions.md#default-rule)). All others use *DiLoCo with int4*: H = √steps / 2, error
feedback, Muon momentum 0.8, and AdamW at 0.8 × the learning rate for non-matrix parameters. These are also the defaults for a
run file that sets a codec, η or an averaging rule.

**Traffic.** *MB per island* is the payload that an island sends and receives during its rounds. A run that ends with weight
averaging also sends the averaged model, at 4 bytes per weight, to the islands that evaluate it. *Fewer bytes* is relative to
uploading and downloading float32 gradients in every step; relative to bf16 it is half. *One-worker MuLoCo, M* is a second
baseline: data-parallel training with M workers plus an outer optimizer. Its bytes count only the outer step.

**Weight averaging.** From 1,600 steps on, the default rule ends with an average of its last merges. The baselines average their
weights at the same steps, with the same coefficients.

**Overlap.** The \`default-…\` rows are for links on which islands do not overlap, except in the \`default-overlap\` sections. There a
merge arrives a fixed number of steps after the upload, and *goodput* is the share of time spent on steps that are merged.

**Prototypes.** These figures come from a separate implementation of the small model, which this benchmark cannot rerun. They are
validation losses of one seed unless stated, and runs that differ only slightly scatter by about 0.005. So few trials cannot rule
a method out.

| 8 islands, 400 steps | settings tried | best loss |
| --- | --- | --- |
| Muon, β₂ 0.95 | 1 | 2.724 |
| Muon, β₂ 0.95^(1/8): the default | 1 | 2.717 |
| SPlus (arXiv 2506.07254) for the hidden matrices | 3 | 2.741 |
| SOAP (arXiv 2409.11321) for the hidden matrices | 3 | 2.769 |
| Muon, with IsoLoCo's merge (arXiv 2607.03011) | 1 | 2.732 |
| data-parallel Muon | 1 | 2.656 |
| data-parallel SOAP | 1 | 2.655 |

- IsoLoCo as published, with AdamW as the inner optimizer, reached 3.551 after 200 steps, against the default's 3.045.
- At 1,600 steps, the higher β₂ lowers the loss of 4 islands from 2.568 to 2.557 (two seeds), and that of 8 from 2.513 to 2.508.
- At 1,600 steps these gave no consistent gain: a lower outer learning rate for embeddings and norms, a second outer momentum,
  rounds of five steps, linear decay, five Newton–Schulz steps, and other inner learning rates and momenta.
- The data-parallel learning rates for 1,600 steps are the best of two (4 workers) and three (8); that for 16 is extrapolated.
- Keeping 0.5 to 0.6 of the change made during overlap, instead of all of it, lowers its cost with 4 islands and H 10. At 400
  steps: from 1.8 to 0.8 % with three overlapping steps, and from 6.0 to 3.5 % with eight. At 1,600 steps: from 1.0 to 0.4 %
  with six, and no gain with two. Extrapolating the last outer step, or restarting from the last global model, was worse.
`;

function sectionText(
  folder: string,
  section: Section,
  summaries: readonly Summary[],
  caveat: string | undefined,
): string {
  const bytesMatter = summaries.some(({ row }) => row.trial.who === 'islands');
  const flow = ['lost', 'speeds', 'overlap', 'default-overlap-1600'].includes(section.id);
  const tuning = section.id.startsWith('tuning');
  const peaks = section.id === 'fragments';
  const heads = [
    '',
    section.half === undefined ? 'loss' : 'loss (validation split)',
    ...(tuning ? [] : ['gap']),
    ...(bytesMatter && !tuning ? ['MB per island', 'fewer bytes'] : []),
    ...(flow ? ['goodput', 'virtual time'] : []),
    ...(peaks ? ['peak up, B/s', 'mean up, B/s'] : []),
  ];
  const lines = summaries.map((summary) => {
    const { row, results, loss, spread, written } = summary;
    if (written !== undefined) return written;
    const beside = baselineOf(section, summaries, row);
    const gap = beside === undefined || beside === summary ? '' : percent(gapOf(summary, beside));
    const [first] = results;
    const bytes = mean(results.map(({ bytesPerIsland }) => bytesPerIsland));
    const parallel = 8 * first!.parameters * row.trial.steps;
    const cells = [
      row.name,
      tuning
        ? loss.toFixed(4)
        : `${loss.toFixed(4)}${results.length > 1 ? ` ± ${spread.toFixed(4)}` : ''}${seedsNote(results.length)}`,
      ...(tuning ? [] : [gap]),
      ...(bytesMatter && !tuning
        ? [bytes === 0 ? '' : (bytes / 1e6).toFixed(2), bytes === 0 ? '' : `${Math.round(parallel / bytes)} ×`]
        : []),
      ...(flow
        ? [
            percentPlain(mean(results.map(({ goodput }) => goodput))),
            `${Math.round(mean(results.map(({ virtualS }) => virtualS)))} s`,
          ]
        : []),
      ...(peaks
        ? [
            Math.round(mean(results.map(({ peakBytesPerS }) => peakBytesPerS))).toLocaleString('en-US'),
            Math.round(mean(results.map(({ meanBytesPerS }) => meanBytesPerS))).toLocaleString('en-US'),
          ]
        : []),
    ];
    return `| ${cells.join(' | ')} |`;
  });
  const plot = plotOf(folder, section, summaries);
  const hasCaveat = caveat !== undefined && summaries.some(({ written }) => written !== undefined);
  const line = `\`${section.id}\`${hasCaveat ? ` · ${caveat}` : ''}`;
  return `## ${section.title}\n${line}\n\n${plot}| ${heads.join(' | ')} |\n|${heads.map(() => ' --- |').join('')}\n${lines.join('\n')}\n${secondGaps(summaries)}`;
}

/** One line for each row that has a second baseline. */
function secondGaps(summaries: readonly Summary[]): string {
  const lines = summaries.flatMap((own) => {
    const beside = summaries.find(({ row }) => row.name === own.row.alsoBeside);
    return beside === undefined
      ? []
      : [`- *${own.row.name}* vs. *${beside.row.name}*: ${percent(gapOf(own, beside))}\n`];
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
  { axis, id }: Section,
  summaries: readonly Summary[],
): { readonly xLabel: string; readonly lines: readonly Series[] } | undefined {
  const line = (name: string, color: string, chosen: readonly (readonly [number, number])[]): readonly Series[] =>
    chosen.length < 2 ? [] : [{ name, color, points: chosen, dots: true }];
  if (axis !== undefined) {
    const scale = (x: number): number => (axis.logarithmic === true ? Math.log10(x) : x);
    const placed = Map.groupBy(
      summaries.filter(({ row }) => row.x !== undefined),
      ({ row }) => row.line ?? '4 islands',
    );
    const lines = [...placed].reverse().flatMap(([name, own], i) =>
      line(
        name,
        COLORS[i]!,
        own.map(({ row, loss }) => [scale(row.x!), loss]),
      ),
    );
    const xLabel = axis.logarithmic === true ? `log₁₀ of ${axis.label}` : axis.label;
    return { xLabel, lines };
  }
  if (!id.startsWith('main')) return undefined;
  const along = (start: string): readonly (readonly [number, number])[] =>
    summaries
      .filter(({ row }) => row.name.startsWith(start) && /, \d+( islands?)?$/.test(row.name))
      .map(({ row, loss }) => [Math.log2(row.trial.islands), loss] as const);
  const alone = summaries.find(({ row }) => row.name === 'one island alone');
  const parallel = [...(alone === undefined ? [] : [[0, alone.loss] as const]), ...along('data-parallel')];
  return {
    xLabel: 'log₂ of the number of islands (0: one, 1: two, 2: four, 3: eight)',
    lines: [
      ...line('data-parallel', '#334155', parallel),
      ...line('DiLoCo', '#c2410c', along('DiLoCo')),
      ...line('streaming', '#0369a1', along('streaming')),
      ...line('decoupled', '#15803d', along('decoupled')),
    ],
  };
}
