/** Predicts from texts and images, which are tokenized or decoded one batch at a time. */
import { applyScaling } from '../../data/examples.ts';
import { decodePlanes, type ImageProblem, loadImage, SKIPPED, writePixels } from '../../data/images/load.ts';
import { Tally } from '../../data/images/tally.ts';
import type { ImageInput, RawInput } from '../../data/labeled/labeled-data.ts';
import { type ClassifierPreparation, inputEncoderOf } from '../../data/loading/classifier-data.ts';
import { type ImagePreparation, imageFormatOf } from '../../data/loading/image-data.ts';
import { HelioError } from '../../util/errors.ts';
import type { ExamplePredictor } from '../inference/predictor.ts';
import { elementsOf } from '../tensor/parameters.ts';
import type { PredictedRow } from './predictions.ts';

/** An unusable or empty input gets a warning and no prediction. @throws HelioError HELIO-1003 if all do */
export async function predictInputs(
  inputs: readonly (RawInput | undefined)[],
  preparation: ImagePreparation | ClassifierPreparation,
  predictor: ExamplePredictor,
): Promise<{ readonly results: readonly Omit<PredictedRow, 'input'>[]; readonly notices: readonly string[] }> {
  const [tally, { batch, inputSize }] = [new Tally(), predictor];
  const { kind = 'images', columns = [] } = preparation.kind === 'classifier' ? preparation.input : {};
  const encodePretrained = preparation.kind === 'classifier' ? await inputEncoderOf(preparation) : undefined;
  const encodeImage = async (image: ImageInput): Promise<Float32Array | ImageProblem> => {
    if (preparation.kind === 'images') return standardized(image, preparation, tally);
    const planes = 'file' in image ? await decodePlanes(image.file, tally, true) : image.planes;
    return typeof planes === 'string' ? planes : encodePretrained!({ planes }).row;
  };
  const encode = async (raw: RawInput | undefined): Promise<{ row?: Float32Array; warning?: string }> => {
    if (raw === undefined) {
      tally.add(`No prediction for {row} with an empty ${columns.join(' and ')}`);
      return { warning: `${columns[0]} is empty` };
    }
    if ('texts' in raw) {
      const { row, tokens = 0 } = encodePretrained!(raw);
      if (tokens < row.length) return { row };
      tally.add(`Cut {text} to the run's ${row.length - 1} tokens`);
      return { row, warning: `only ${row.length - 1} of its ${tokens} tokens were read` };
    }
    const row = await encodeImage(raw);
    if (typeof row !== 'string') return { row };
    tally.add(SKIPPED[row].replace('Skipped', 'No prediction for'), (raw as { file: string }).file);
    return { warning: row };
  };
  const results = [];
  for (let first = 0; first < inputs.length; first += batch) {
    const group = [];
    for (const raw of inputs.slice(first, first + batch)) group.push(await encode(raw));
    const rows = group.map(({ row }) => row).filter((row) => row !== undefined);
    const features = new Float32Array(rows.length * inputSize);
    for (const [i, row] of rows.entries()) features.set(row, i * inputSize);
    const outputs = await predictor.run(features);
    for (const { row, warning } of group) results.push({ outputs: row && outputs.shift(), warning });
  }
  if (results.some(({ outputs }) => outputs !== undefined)) return { results, notices: tally.notices() };
  const [noun, remedy] =
    kind === 'text'
      ? ['text', 'Fill in the texts.']
      : ['image', 'Name PNG or JPEG files, a folder of them, or an IDX file of images.'];
  const what = `The run was trained on ${kind}, and --data names no usable ${noun}.`;
  throw new HelioError('HELIO-1003', [what, ...tally.notices()].join(' '), remedy);
}

/** The input of an mlp or cnn. */
async function standardized(image: ImageInput, preparation: ImagePreparation, tally: Tally) {
  const { shape, scaling } = preparation;
  const planes =
    'file' in image
      ? await loadImage(image.file, imageFormatOf(preparation), tally)
      : image.planes.map(({ data }) => data);
  if (typeof planes === 'string') return planes;
  const features = new Float32Array(elementsOf({ shape }));
  writePixels(planes, features);
  applyScaling({ shape, features }, scaling);
  return features;
}
