import { existsSync, lstatSync, type Stats, statSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import path from 'node:path';
import { storedJobOf } from '../../coordinator/config/run-file.ts';
import { openTrainedModel, requireRunnableModel } from '../../coordinator/run/checkpoints/trained-model.ts';
import { checkModel } from '../../coordinator/run-folder/model-checks.ts';
import { readPreparationFile } from '../../coordinator/run-folder/preparation-file.ts';
import { TABLE_FILE } from '../../data/labeled/columns.ts';
import { namedData } from '../../data/loading/data-access.ts';
import type { ExamplePreparation } from '../../data/loading/run-data.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../../exchange/protocol/run-file/run-kind.ts';
import { HelioError } from '../../util/errors.ts';
import { count } from '../../util/format.ts';
import { openPredictor } from '../engine-choice/open-predictor.ts';
import type { ExamplePredictor } from '../inference/predictor.ts';
import { isLanguage } from '../models/model.ts';
import { imageFiles, predictImages } from './image-rows.ts';
import type { Predictions } from './predictions.ts';
import { predictRows, tableFiles } from './table-rows.ts';

/**
 * @param folder of a run, a shared result, or a site's personal model
 * @param out where the result will be written; it is checked before the work begins
 * @throws HelioError HELIO-1006 when the folder has no model of tables or images; HELIO-1003 for unusable data
 */
export async function predictFiles(
  folder: string,
  data: readonly string[],
  out?: string,
  threads = availableParallelism(),
): Promise<Predictions> {
  const job = existsSync(path.join(folder, 'run.yaml')) ? storedJobOf(folder) : undefined;
  const predictor = await predictorOf(folder, job, threads);
  try {
    const preparation = readPreparation(folder);
    const missing = data.find((place) => !existsSync(place));
    if (missing !== undefined) throw new HelioError('HELIO-1003', `${missing} does not exist.`, 'Check --data.');
    const isTable = readsTables(preparation, data);
    const { files, notices } = isTable ? { files: tableFiles(data), notices: [] } : imageFiles(data);
    const trainedOn = job === undefined ? [] : namedData(job).map((file) => path.resolve(folder, file));
    if (out !== undefined) checkOut(out, folder, [...files, ...trainedOn]);
    const predictions = await (preparation.kind === 'images' || (preparation.kind === 'classifier' && !isTable)
      ? predictImages(files, preparation, predictor)
      : predictRows(files, preparation, predictor));
    const warnings = await checkModel(folder);
    return withoutOverflows({ ...predictions, notices: [...warnings, ...notices, ...predictions.notices] });
  } finally {
    await predictor.release();
  }
}

/** A classifier that was trained on a table of paths also takes images. */
function readsTables(preparation: ExamplePreparation, named: readonly string[]): boolean {
  if (preparation.kind !== 'classifier') return preparation.kind === 'table';
  const { kind, columns } = preparation.input;
  return kind === 'text' || (columns.length > 0 && named.every((file) => TABLE_FILE.test(file)));
}

async function predictorOf(folder: string, job: Job | undefined, threads: number): Promise<ExamplePredictor> {
  const name = path.basename(folder);
  if (job !== undefined && runKindOf(job).name === 'analytics')
    throw new HelioError('HELIO-1006', `${name} is a federated query, and has no model.`, 'Name a training run.');
  requireRunnableModel(folder);
  const { model, parameters, close } = openTrainedModel(folder);
  try {
    if (!isLanguage(model)) return await openPredictor(model, parameters, threads);
    throw new HelioError(
      'HELIO-1006',
      `${name} is a language model, and predict works with classifiers and models of tables.`,
      'To generate text: `heliotrope sample RUN --prompt TEXT`.',
    );
  } finally {
    close();
  }
}

export function readPreparation(folder: string): ExamplePreparation {
  const remedy = "It defines how inputs are preprocessed. Copy it from the run's original folder, or from a backup.";
  const preparation = readPreparationFile(folder, remedy);
  if (preparation !== undefined) return preparation as ExamplePreparation;
  throw new HelioError('HELIO-3001', `${path.join(folder, 'preparation.json')} is missing.`, remedy);
}

function statOf(file: string, stat: (file: string) => Stats = statSync): Stats | undefined {
  try {
    return stat(file);
  } catch {
    return undefined;
  }
}

/** Compares inodes, so that links and other spellings of a path are recognized. */
function checkOut(out: string, folder: string, inputs: readonly string[]): void {
  const refuse = (why: string): HelioError =>
    new HelioError(
      'HELIO-1006',
      `--out ${out} ${why}.`,
      'Name a new .csv, .tsv or .json file, or omit --out for stdout.',
    );
  const existing = statOf(out);
  if (existing !== undefined) {
    const isSame = (file: string, as = existing): boolean =>
      statOf(file)?.ino === as.ino && statOf(file)?.dev === as.dev;
    if (!existing.isFile()) throw refuse('is not a regular file');
    if (inputs.some((file) => isSame(file))) throw refuse('would overwrite input or training data');
    if (isSame(folder, statSync(path.dirname(out))) && !/\.[ct]sv$/i.test(out))
      throw refuse("would overwrite a file in the run's folder");
  }
  // The output is written by renaming a temporary file, which would replace a symbolic link such as /dev/stdout.
  if (statOf(out, lstatSync)?.isSymbolicLink()) throw refuse('is a symbolic link');
  if (/\.(xlsx?|ods|parquet|gz|zst|jsonl)$/i.test(out)) throw refuse('has a format that predict does not write');
}

/** Extreme inputs overflow float32. Such a row gets a warning instead of an arbitrary class. */
function withoutOverflows(predictions: Predictions): Predictions {
  let overflows = 0;
  const rows = predictions.rows.map((row) => {
    if (row.outputs?.every(Number.isFinite) !== false) return row;
    overflows++;
    return { ...row, outputs: undefined, warning: row.warning ?? 'the output is not a finite number' };
  });
  const notice = `No prediction for ${count(overflows, 'row')}: the model's output is not a finite number.`;
  return { ...predictions, rows, notices: [...predictions.notices, ...(overflows === 0 ? [] : [notice])] };
}
