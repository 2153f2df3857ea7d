import { existsSync, readFileSync } from 'node:fs';
import { fragmentsOf } from '../../src/island/core/layout.ts';
import { parametersOf } from '../../src/ml/models/model.ts';
import { countParameters } from '../../src/ml/tensor/parameters.ts';
import { codecFor } from '../../src/outer/codecs/index.ts';
import { writeFileAtomic } from '../../src/util/files.ts';
import type { Figure } from '../common/figures.ts';
import { materialOf } from '../quality/material.ts';
import type { SizeName } from '../quality/trial.ts';
import { keyOf, ROWS, type Row } from './plan.ts';

/** Tables and figures of `bench scale`: each row's test loss at the learning rate with the best validation loss. */

export interface Result {
  readonly validation: number;
  readonly test: number;
  readonly device: string;
}

export function readResults(file: string): ReadonlyMap<string, Result> {
  if (!existsSync(file)) return new Map();
  // Skip a truncated line; that run is repeated.
  const lines = readFileSync(file, 'utf8').split('\n');
  return new Map(
    lines
      .filter((line) => line.endsWith('}'))
      .map((line) => {
        const { key, ...result } = JSON.parse(line) as Result & { readonly key: string };
        return [key, result];
      }),
  );
}

interface Best {
  readonly row: Row;
  readonly rate: number;
  readonly validation: number;
  /** Test loss by seed. */
  readonly tests: readonly number[];
}

/** Undefined until all seeds of all learning rates are done. */
function bestOf(row: Row, results: ReadonlyMap<string, Result>): Best | undefined {
  const tried = row.rates.map((rate) => ({
    rate,
    found: row.seeds.flatMap((seed) => results.get(keyOf(row, rate, seed)) ?? []),
  }));
  if (tried.some(({ found }) => found.length < row.seeds.length)) return undefined;
  const validation = ({ found }: (typeof tried)[number]) => mean(found.map((result) => result.validation));
  const chosen = tried.reduce((best, next) => (validation(next) < validation(best) ? next : best));
  return { row, rate: chosen.rate, validation: validation(chosen), tests: chosen.found.map(({ test }) => test) };
}

const mean = (values: readonly number[]): number => values.reduce((sum, x) => sum + x, 0) / values.length;
const spreadOf = (values: readonly number[]): number => (Math.max(...values) - Math.min(...values)) / 2;

const sameShape = (a: Row, b: Row): boolean =>
  a.model === b.model && a.steps === b.steps && a.batch === b.batch && a.islands === b.islands;

/** Gap to the best baseline of the given kind and the same shape, on the same seeds. */
function gapOf({ row, tests }: Best, all: readonly Best[], over: 'data-parallel' | 'one worker'): number | undefined {
  const kindOf = ({ outer, isOneWorker }: Row) => (isOneWorker ? 'one worker' : outer === undefined && 'data-parallel');
  const [baseline] = all
    .filter((other) => kindOf(other.row) === over && sameShape(other.row, row))
    .toSorted((a, b) => a.validation - b.validation);
  if (row.outer === undefined || baseline === undefined || baseline.row === row) return undefined;
  return mean(tests) / mean(baseline.tests.slice(0, tests.length)) - 1;
}

/** Traffic reduction relative to uploading and downloading float32 gradients in every step. */
function fewerOf({ model, steps, outer }: Row): number {
  if (outer === undefined) return 1;
  const { model: config } = materialOf({ corpus: 'austen', model });
  const [fragment] = fragmentsOf(config, { fragments: 1, fragmentation: 'balanced' });
  const merges = Math.ceil(steps / outer.innerSteps);
  return (4 * countParameters(parametersOf(config)) * steps) / (codecFor(outer.codec, fragment!).leastBytes * merges);
}

function nameOf({ outer, islands, inner, isOneWorker }: Row): string {
  if (outer === undefined)
    return `data-parallel, ${islands}${inner === undefined ? '' : ', the rule’s inner optimizer'}`;
  if (isOneWorker) return `one-worker MuLoCo, ${islands}`;
  if (inner !== undefined) return `${islands} islands, default rule`;
  const isUsual = outer.rate === 0.8 && outer.momentum === 0.7;
  return `${islands} islands, H ${outer.innerSteps}, ${outer.codec}${isUsual ? '' : `, η ${outer.rate}, μ ${outer.momentum}`}`;
}

export function writeReport(file: string, results: ReadonlyMap<string, Result>): void {
  const all = ROWS.flatMap((row) => bestOf(row, results) ?? []);
  const devices = [...new Set([...results.values()].map(({ device }) => device))].join(', ');
  const shapes = new Map(all.map(({ row }) => [titleOf(row), row]));
  const parts = [...shapes].map(([title]) => {
    const own = all.filter(({ row }) => titleOf(row) === title);
    return `## ${title}\n\n| | loss | gap | fewer bytes | best learning rate (tried) |\n| --- | --- | --- | --- | --- |\n${own.map((best) => line(best, all)).join('\n')}\n`;
  });
  writeFileAtomic(file, `${HEAD.replace('DEVICES', devices)}\n${parts.join('\n')}`);
}

const MODELS: Readonly<Record<SizeName, string>> = {
  small: 'Small model (0.14 M)',
  medium: 'Medium model (1.1 M)',
  wide: 'Wide model (1.7 M)',
};
const titleOf = ({ model, steps, batch }: Row): string =>
  `${MODELS[model]}, ${steps.toLocaleString('en')} steps of ${batch} sequences per island`;

function line(best: Best, all: readonly Best[]): string {
  const { row, rate, tests } = best;
  const gaps = (['data-parallel', 'one worker'] as const).flatMap((over) => gapOf(best, all, over) ?? []);
  const fewer = fewerOf(row);
  const cells = [
    nameOf(row),
    `${mean(tests).toFixed(4)}${tests.length === 1 ? ', one seed' : ` ± ${spreadOf(tests).toFixed(4)}`}`,
    gaps.map(percent).join(' · '),
    row.outer === undefined ? '' : `${Math.round(fewer).toLocaleString('en')} ×`,
    `${rate} (${row.rates.join(', ')})`,
  ];
  return `| ${cells.join(' | ')} |`;
}

const percent = (share: number): string => `${share < 0 ? '−' : '+'}${Math.abs(100 * share).toFixed(2)} %`;

export function figuresOf(results: ReadonlyMap<string, Result>): readonly Figure[] {
  const all = ROWS.flatMap((row) => bestOf(row, results) ?? []);
  return all.flatMap((best): readonly Figure[] => {
    const { row, tests } = best;
    const id = `scale.${row.model}-${row.steps}x${row.batch}.${nameOf(row).replaceAll(/[^a-zημ0-9.]+/gi, '-')}`;
    const note = tests.length === 1 ? 'one seed' : `± ${spreadOf(tests).toFixed(4)}, ${tests.length} seeds`;
    const gap = gapOf(best, all, 'data-parallel');
    const loss: Figure = { id, value: mean(tests), unit: 'nats/token', target: null, met: null, note };
    if (gap === undefined) return [loss];
    const fewer = fewerOf(row);
    // The loss target depends on the traffic reduction.
    const hasTarget = row.batch === 32 && row.steps === 6400 && !row.isOneWorker && [4, 8].includes(row.islands);
    const maxGap = fewer >= 2000 ? 1 : 0.5;
    return [
      loss,
      {
        id: `${id}.gap`,
        value: 100 * gap,
        unit: '%',
        target: hasTarget ? `≤ +${maxGap} %` : null,
        met: hasTarget ? 100 * gap <= maxGap : null,
        note: `${Math.round(fewer).toLocaleString('en')} times fewer bytes`,
      },
    ];
  });
}

const HEAD = `# Larger batches, longer runs

Generated by \`npm run bench scale\` from runs on DEVICES. \`bench/scale/islands.py\` is a separate PyTorch implementation that
trains all runs of one shape in parallel on a GPU. It uses the same models, text, initial weights, batches, schedule and merges
as \`npm run bench quality\` ([method and tables](quality.md)).

Losses are test losses of the merged model in nats per token: the mean of three seeds ± half their range, unless a row says
otherwise. The first gap is relative to data-parallel training with the combined batch, on the same seeds, with each side at its
best learning rate on the validation split. A second gap is relative to one-worker MuLoCo. The default rule and one-worker
MuLoCo end with an average of their last merges, and data-parallel does not.

Rows other than the default rule use Muon with momentum 0.9 (medium model: 0.8), η 0.8 and μ 0.7, unless stated otherwise.
*Fewer bytes* is relative to uploading and downloading float32 gradients in every step.
`;
