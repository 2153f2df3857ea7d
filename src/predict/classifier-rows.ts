/** Predicts with a pretrained classifier: the rows of a table of texts or image paths, or image files. */
import { readIdxImages } from '../data/images/idx.ts';
import { isImageFile } from '../data/images/listing.ts';
import { decodePlanes, SKIPPED } from '../data/images/load.ts';
import { Tally } from '../data/images/tally.ts';
import { TABLE_FILE } from '../data/labeled/columns.ts';
import { idxPlanes, type RawInput, tableInputs } from '../data/labeled/labeled-data.ts';
import { labelNames } from '../data/labeled/labels.ts';
import { textEncoderOf } from '../data/labeled/text-rows.ts';
import { fileNotices, openTable } from '../data/tables/table-parts.ts';
import { type ClassifierPreparation, inputEncoderOf } from '../data-loading/classifier-data.ts';
import type { ExamplePredictor } from '../ml/inference/predictor.ts';
import { HelioError } from '../util/errors.ts';
import { IDX_FILE } from './image-rows.ts';
import type { PredictedRow, Predictions, Task } from './predictions.ts';
import { tableResults, taskOf } from './table-rows.ts';

type Result = Omit<PredictedRow, 'input'>;

/** Whether `predict` reads these places as tables. A run on a table of paths also takes images. */
export const readsTables = ({ input }: ClassifierPreparation, named: readonly string[]): boolean =>
  input.kind === 'text' || (input.columns.length > 0 && named.every((file) => TABLE_FILE.test(file)));

/** An unusable input keeps its row, with a warning and no prediction. @throws HelioError HELIO-1003 if all are */
export async function predictWithClassifier(
  files: readonly string[],
  preparation: ClassifierPreparation,
  predictor: ExamplePredictor,
): Promise<Predictions> {
  const { input, labels } = preparation;
  const task: Task =
    labels.task === 'multi-label' ? { kind: 'multi-label', classes: labelNames(labels) } : taskOf(labels.layout);
  if (readsTables(preparation, files) && files.length > 0) {
    const parts = await openTable(files, input.columns.slice(0, 1));
    const { results, notices } = await predictInputs(tableInputs(parts, input), preparation, predictor);
    const table = tableResults(parts, files.length > 1, (row) => results[row]!);
    return { task, ...table, notices: [...fileNotices(parts), ...notices, ...table.notices] };
  }
  const images = files.flatMap((file): { cells: PredictedRow['input']; raw: RawInput }[] => {
    if (!IDX_FILE.test(file) || isImageFile(file)) return [{ cells: [file], raw: { file } }];
    const set = readIdxImages(file);
    return Array.from({ length: set.count }, (_, row) => ({
      cells: [file, row],
      raw: { planes: idxPlanes(set, row) },
    }));
  });
  const { results, notices } = await predictInputs(
    images.map(({ raw }) => raw),
    preparation,
    predictor,
  );
  const columns = images.some(({ cells }) => cells.length > 1) ? ['file', 'index'] : ['file'];
  const rows = images.map(({ cells }, i) => ({ input: columns.map((_, at) => cells[at] ?? null), ...results[i]! }));
  return { task, columns, rows, notices };
}

async function predictInputs(
  inputs: readonly (RawInput | undefined)[],
  preparation: ClassifierPreparation,
  { batch, inputSize, run }: ExamplePredictor,
): Promise<{ readonly results: readonly Result[]; readonly notices: readonly string[] }> {
  const { input } = preparation;
  const [tally, encodeImage] = [new Tally(), await inputEncoderOf(preparation)];
  const encodeText = input.kind === 'text' ? textEncoderOf(input) : undefined;
  const encode = async (raw: RawInput | undefined): Promise<{ row?: Float32Array; warning?: string }> => {
    if (raw === undefined) {
      tally.add(`No prediction for {row} with an empty ${input.columns.join(' and ')}`);
      return { warning: `${input.columns[0]} is empty` };
    }
    if ('texts' in raw) {
      const { row, tokens } = encodeText!(raw.texts);
      if (tokens < row.length) return { row };
      tally.add(`Cut {text} to the run's ${row.length - 1} tokens`);
      return { row, warning: `only ${row.length - 1} of its ${tokens} tokens were read` };
    }
    const planes = 'file' in raw ? await decodePlanes(raw.file, tally, true) : raw.planes;
    if (typeof planes !== 'string') return { row: encodeImage({ planes: [...planes] }) };
    tally.add(SKIPPED[planes].replace('Skipped', 'No prediction for'), (raw as { file: string }).file);
    return { warning: planes };
  };
  const results: Result[] = [];
  // One batch of images is in memory at a time.
  for (let first = 0; first < inputs.length; first += batch) {
    const group = [];
    for (const raw of inputs.slice(first, first + batch)) group.push(await encode(raw));
    const rows = group.map(({ row }) => row).filter((row) => row !== undefined);
    const features = new Float32Array(rows.length * inputSize);
    for (const [i, row] of rows.entries()) features.set(row, i * inputSize);
    const outputs = await run(features);
    for (const { row, warning } of group) results.push({ outputs: row && outputs.shift(), warning });
  }
  if (results.every(({ outputs }) => outputs === undefined))
    throw new HelioError(
      'HELIO-1003',
      [`The run was trained on ${input.kind}, and --data has nothing that it can use.`, ...tally.notices()].join(' '),
      input.kind === 'text' ? 'Fill in the texts.' : 'Name PNG or JPEG files, or a folder of them.',
    );
  return { results, notices: tally.notices() };
}
