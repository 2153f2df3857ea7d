import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import type { TablePrediction } from '../../api/schemas/inference.ts';
import { PREVIEW_COLUMNS, PREVIEW_ROWS } from '../../api/schemas/table-limits.ts';
import { predictFiles } from '../../ml/predict/predict-files.ts';
import { csvLines, type InputCell, type Predictions, tableRows } from '../../ml/predict/predictions.ts';
import { HelioError } from '../../util/errors.ts';
import { count } from '../../util/format.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { modelFolder } from './open-weights.ts';
import type { Upload, Weights } from './tasks.ts';

/** The host holds the response in memory. */
const MAX_CSV_CHARS = 2 ** 26;
const MAX_PREVIEW_CHARS = 200;

/**
 * Predicts every row of an uploaded table, exactly as `heliotrope predict` would. The file is deleted afterwards.
 * @throws HelioError HELIO-1003 with the reader's message if the table is unusable
 */
export async function predictTable(
  weights: Weights,
  { name, bytes }: Upload,
  scratch: string,
): Promise<Omit<TablePrediction, 'runStep'>> {
  const spare = mkdtempSync(path.join(scratch, 'predict-'));
  // Only the extension of the user's file name reaches the disk: the readers take it as a hint.
  const extension = /\.(?:[ct]sv|txt|jsonl?|xlsx|parquet)(?:\.gz|\.zst)?$/i.exec(name)?.[0] ?? '';
  const place = path.join(spare, `upload${extension}`);
  const named = (text: string): string =>
    text.replaceAll(place, () => name).replaceAll(`${path.basename(place)}:`, () => `${name}:`);
  try {
    const folder = await modelFolder(weights, scratch, spare);
    writeFileSync(place, bytes);
    const predictions = await predictFiles(folder, [place], undefined, 1).catch((error: unknown) => {
      if (!(error instanceof HelioError) || error.code !== 'HELIO-1003') throw error;
      throw new HelioError(error.code, named(error.what), named(error.remedy));
    });
    const { rows, notices } = predictions;
    return {
      rows: rows.length,
      predicted: rows.filter(({ outputs }) => outputs !== undefined).length,
      warned: rows.filter(({ warning }) => warning !== undefined).length,
      notices: notices.map(named),
      preview: previewOf(predictions),
      csv: csvOf(predictions),
    };
  } finally {
    rmSync(spare, { recursive: true, force: true });
  }
}

/** The first rows, with the added columns before the input's, which may be too many to fit on a screen. */
function previewOf(predictions: Predictions): TablePrediction['preview'] {
  const inputs = predictions.columns.length;
  const shown = (cells: readonly InputCell[]): string[] =>
    [...cells.slice(inputs, inputs + PREVIEW_COLUMNS), ...cells.slice(0, Math.min(inputs, PREVIEW_COLUMNS))].map(
      (cell) => sanitized(String(cell ?? ''), MAX_PREVIEW_CHARS),
    );
  const lines: string[][] = [];
  for (const cells of tableRows(predictions)) if (lines.push(shown(cells)) > PREVIEW_ROWS) break;
  const [columns, ...rows] = lines;
  return { columns: columns!, rows };
}

function csvOf(predictions: Predictions): string {
  let csv = '';
  for (const line of csvLines(predictions)) {
    csv += line;
    if (csv.length > MAX_CSV_CHARS)
      throw new HelioError(
        'HELIO-1003',
        `The predictions for ${count(predictions.rows.length, 'row')} exceed ${MAX_CSV_CHARS / 2 ** 20} MiB.`,
        'Split the table, or use `heliotrope predict RUN --data FILE`.',
      );
  }
  return csv;
}
