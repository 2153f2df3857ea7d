/** Predicts the rows of tables. */
import { readdirSync } from 'node:fs';
import path from 'node:path';
import { compareNames, IMAGE_EXTENSION, isFolder } from '../../data/images/listing.ts';
import { tableInputs } from '../../data/labeled/labeled-data.ts';
import type { Preparation } from '../../data/loading/preparation.ts';
import { encodeNewRows } from '../../data/tables/index.ts';
import { encodePiecewise } from '../../data/tables/piecewise.ts';
import { fileNotices, openTable, type TablePart } from '../../data/tables/table-parts.ts';
import { HelioError } from '../../util/errors.ts';
import { columnFinder } from '../../util/formats/cells.ts';
import { counted } from '../../util/formats/problems.ts';
import type { ExamplePredictor } from '../inference/predictor.ts';
import { distinctName, type InputCell, type PredictedRow, type Predictions, taskOf } from './predictions.ts';
import { predictInputs } from './raw-inputs.ts';
import { rowWarnings } from './row-warnings.ts';

/** Matches table file names, except hidden files and Excel's lock files (`~$…`). */
const TABLE_FILE = /^(?!\.|~\$).*\.(?:[ct]sv(?:\.gz|\.zst)?|xlsx|parquet)$/is;

/** The named files, and the tables directly in the named folders. @throws HelioError HELIO-1003 for an image, or a folder without any */
export function tableFiles(named: readonly string[]): readonly string[] {
  return named.flatMap((place) => {
    if (!isFolder(place) && !IMAGE_EXTENSION.test(place)) return [place];
    const names = isFolder(place) ? readdirSync(place).filter((name) => TABLE_FILE.test(name)) : [];
    if (names.length > 0) return names.sort(compareNames).map((name) => path.join(place, name));
    throw new HelioError(
      'HELIO-1003',
      `The run was trained on a table, and ${place} is neither a table nor a folder with tables.`,
      'Name a CSV, TSV, xlsx or Parquet file.',
    );
  });
}

/** @throws HelioError HELIO-1003 when a column is missing or a cell is invalid */
export async function predictRows(
  files: readonly string[],
  preparation: Preparation & { readonly kind: 'table' | 'classifier' },
  predictor: ExamplePredictor,
): Promise<Predictions> {
  if (preparation.kind === 'classifier') {
    const parts = await openTable(files, preparation.input.columns.slice(0, 1));
    const { results, notices } = await predictInputs(tableInputs(parts, preparation.input), preparation, predictor);
    const table = tableResults(parts, files.length > 1, (row) => results[row]!);
    return { task: taskOf(preparation), ...table, notices: [...fileNotices(parts), ...notices, ...table.notices] };
  }
  const encoded = await encodeNewRows(files, preparation);
  const { parts } = encoded;
  const { warnings, notices } = rowWarnings(encoded, preparation);
  const outputs = await predictor.run(
    encodePiecewise({ ...encoded, shape: [encoded.width] }, preparation.piecewise).features,
  );
  const table = tableResults(parts, files.length > 1, (row) => ({ outputs: outputs[row], warning: warnings.get(row) }));
  return { task: taskOf(preparation), ...table, notices: [...encoded.notices, ...notices, ...table.notices] };
}

/** The tables' own cells beside each row's result. */
function tableResults(
  parts: readonly TablePart[],
  hasFileColumn: boolean,
  resultOf: (row: number) => Omit<PredictedRow, 'input'>,
): Omit<Predictions, 'task'> {
  const { names, spellings } = joinHeaders(parts.map(({ header }) => header));
  const inputs = parts.flatMap((part, i) => {
    const own = spellings[i]!;
    const columns = names.map((name) => (own.has(name) ? part.column(own.get(name)!) : undefined));
    return Array.from({ length: part.rowCount }, (_, row) => [
      ...(hasFileColumn ? [part.file] : []),
      ...columns.map((cells) => inputCell(cells?.[row])),
    ]);
  });
  // Blank rows keep their place, so that the output lines up with the input.
  const rows: PredictedRow[] = [];
  let row = 0;
  for (const { file, rowCount, blankRows = [] } of parts) {
    const input = [...(hasFileColumn ? [file] : []), ...names.map(() => null)];
    for (let i = 0, blank = 0; i <= rowCount; i++) {
      for (; blankRows[blank] === i; blank++) rows.push({ input, outputs: undefined, warning: 'the row is empty' });
      if (i < rowCount) rows.push({ input: inputs[row]!, ...resultOf(row++) });
    }
  }
  const blanks = rows.length === row ? [] : [`No prediction for ${counted(rows.length - row, 'empty row')}.`];
  return { columns: hasFileColumn ? [distinctName('file', new Set(names)), ...names] : names, rows, notices: blanks };
}

/** Merges the files' headers, and maps each file's spellings to them. `Age` matches `age`, unless one file has both. */
function joinHeaders(headers: readonly (readonly string[])[]) {
  const names = new Set<string>();
  const spellings = headers.map((header) => {
    const earlier = [...names];
    const [findEarlier, findOwn] = [columnFinder(earlier), columnFinder(header)];
    return new Map(
      header.map((own, i) => {
        const match = earlier[findEarlier(own)];
        const name = match !== undefined && findOwn(match) === i ? match : own;
        names.add(name);
        return [name, own];
      }),
    );
  });
  return { names: [...names], spellings };
}

/** Parquet has 64-bit integers, timestamps and nested values too. */
function inputCell(cell: unknown): InputCell {
  if (typeof cell === 'string' || typeof cell === 'number' || typeof cell === 'boolean') return cell;
  if (cell === undefined || cell === null) return null;
  if (typeof cell === 'bigint') return Number.isSafeInteger(Number(cell)) ? Number(cell) : String(cell);
  if (cell instanceof Date) return cell.toJSON();
  return JSON.stringify(cell, (_, value) => (typeof value === 'bigint' ? String(value) : value));
}
