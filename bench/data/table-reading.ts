import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { readTableExamples } from '../../src/data/tables/index.ts';
import { type Figure, median } from '../common/figures.ts';

/** Reading a table is linear: ten times the rows or columns take about ten times as long. */

const SHAPES = {
  rows: (scale: number) => ({ rows: 20_000 * scale, columns: 10 }),
  columns: (scale: number) => ({ rows: 12, columns: 10_000 * scale }),
};
/** Twice the linear ratio allows for garbage collection; quadratic reading would give 100. */
const MAX_RATIO = 20;

/** Of every five columns, three are numeric with missing values, one is categorical and one has dates. */
function tableText({ rows, columns }: { readonly rows: number; readonly columns: number }): string {
  const cell = (row: number, column: number): string => {
    const n = (row * 7_919 + column * 104_729) % 100_003;
    if (column % 5 === 3) return ['north', 'south', 'west'][n % 3]!;
    if (column % 5 === 4) return `2026-0${1 + (n % 9)}-${10 + (n % 18)}`;
    return n % 50 === 0 ? 'NA' : String(n / 100);
  };
  const line = (of: (column: number) => string, target: string): string =>
    [...Array.from({ length: columns }, (_, column) => of(column)), target].join();
  const lines = Array.from({ length: rows }, (_, row) => line((column) => cell(row, column), String(row % 2)));
  return [line((column) => `c${column}`, 'target'), ...lines].join('\n');
}

/** CPU seconds from a CSV file to the model's inputs, including type inference. */
export async function tableFigures(short: boolean): Promise<readonly Figure[]> {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-bench-tables-'));
  const rounds = short ? 1 : 3;
  const figures: Figure[] = [];
  try {
    for (const [name, shapeOf] of Object.entries(SHAPES)) {
      const seconds: number[] = [];
      for (const scale of [1, 10]) {
        const shape = shapeOf(scale);
        const file = path.join(folder, 'table.csv');
        writeFileSync(file, tableText(shape));
        const times: number[] = [];
        for (let round = 0; round < rounds; round++) {
          const before = process.cpuUsage();
          await readTableExamples([file], { target: ['target'], heldOut: 0.1 });
          const { user, system } = process.cpuUsage(before);
          times.push((user + system) / 1e6);
        }
        seconds.push(median(times));
        const note = `${shape.rows} rows of ${shape.columns} columns, median of ${rounds}`;
        figures.push({
          id: `data.table-${name}.${scale}x`,
          value: median(times),
          unit: 'CPU s',
          target: null,
          met: null,
          note,
        });
      }
      const ratio = seconds[1]! / seconds[0]!;
      figures.push({
        id: `data.table-${name}.ratio`,
        value: ratio,
        unit: '×',
        target: `≤ ${MAX_RATIO}×`,
        met: ratio <= MAX_RATIO,
        note: `10 times the ${name}`,
      });
    }
  } finally {
    rmSync(folder, { recursive: true });
  }
  return figures;
}
