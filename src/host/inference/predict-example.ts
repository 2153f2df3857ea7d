import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import type { Example, Prediction } from '../../api/schemas/inference.ts';
import type { ExamplePreparation } from '../../data/loading/run-data.ts';
import { predictFiles, readPreparation } from '../../ml/predict/predict-files.ts';
import { interpret, predictedNames } from '../../ml/predict/predictions.ts';
import { HelioError } from '../../util/errors.ts';
import { LocatedError } from '../../util/located-error.ts';
import { modelFolder } from './open-weights.ts';
import type { Weights } from './tasks.ts';

/**
 * Predicts one row or image. The example is written to a file, so that it is read exactly as `heliotrope predict` would.
 * @throws HelioError HELIO-1003 with the reader's message if the example is unusable
 */
export async function predictExample(
  weights: Weights,
  example: Example,
  scratch: string,
): Promise<Omit<Prediction, 'runStep'>> {
  const spare = mkdtempSync(path.join(scratch, 'predict-'));
  const [file, subject] = 'row' in example ? ['row.csv', 'a row'] : ['image.png', 'an image'];
  const place = path.join(spare, file);
  try {
    const folder = await modelFolder(weights, scratch, spare);
    const preparation = readPreparation(folder);
    const form = rowFormOf(preparation);
    if ('row' in example && form !== undefined) writeFileSync(place, csvOf(example.row, form));
    else if ('image' in example && form === undefined) writeFileSync(place, example.image, 'base64');
    else throw new HelioError('HELIO-1003', `This model does not take ${subject}.`, 'See the route /inference.');
    const { task, rows } = await predictFiles(folder, [place], undefined, 1).catch((error: unknown) => {
      if (!(error instanceof HelioError) || error.code !== 'HELIO-1003') throw error;
      if ('image' in example)
        throw new HelioError('HELIO-1003', 'The file is not a readable image.', 'Choose a PNG or JPEG file.');
      const what =
        error instanceof LocatedError ? `In the row, ${error.problem}` : error.what.replaceAll(place, 'The row');
      throw new HelioError('HELIO-1003', what, 'Correct the value, or leave it empty.');
    });
    const { outputs, warning = null } = rows[0] ?? {};
    if (outputs === undefined)
      throw new HelioError('HELIO-1003', `No prediction: ${warning ?? 'the row is empty'}.`, 'Check the values.');
    const { values, probabilities } = interpret(task, outputs);
    const classes = 'classes' in task ? task.classes : [];
    return {
      values: predictedNames(task).map((target, i) => ({ target, value: values[i]! })),
      probabilities: classes
        .map((name, i) => ({ class: name, probability: probabilities[i]! }))
        .sort((a, b) => b.probability - a.probability),
      warning,
    };
  } finally {
    rmSync(spare, { recursive: true, force: true });
  }
}

interface RowForm {
  readonly names: readonly string[];
  readonly separator?: string | undefined;
}

/** Undefined if the model reads images. */
function rowFormOf(preparation: ExamplePreparation): RowForm | undefined {
  if (preparation.kind === 'images') return undefined;
  if (preparation.kind === 'classifier')
    return preparation.input.kind === 'text' ? { names: preparation.input.columns } : undefined;
  const { features, format } = preparation.layout;
  const names = features.filter((column) => !('indicates' in column)).map(({ name }) => name);
  return { names, separator: format?.separator };
}

/** A table of one row, with the separator of the training data so that its decimal mark applies. */
function csvOf(row: Readonly<Record<string, string>>, { names, separator = ',' }: RowForm): string {
  const unknown = Object.keys(row).find((name) => !names.includes(name));
  if (unknown !== undefined)
    throw new HelioError('HELIO-1003', `The model has no input ${JSON.stringify(unknown)}.`, 'Remove that column.');
  const cells = names.map((name) => (Object.hasOwn(row, name) ? row[name]! : ''));
  if (cells.every((cell) => cell.trim() === ''))
    throw new HelioError('HELIO-1003', 'The row is empty.', 'Enter at least one value.');
  const line = (texts: readonly string[]): string =>
    `${texts.map((text) => `"${text.replaceAll('"', '""')}"`).join(separator)}\n`;
  return line(names) + line(cells);
}
