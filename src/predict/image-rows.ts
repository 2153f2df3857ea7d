/** Predicts the classes of images: PNG and JPEG files, folders of them, and IDX files. */

import { applyScaling } from '../data/examples.ts';
import { readIdxImages } from '../data/images/idx.ts';
import { isFolder, isImageFile, listImages } from '../data/images/listing.ts';
import { loadImage, SKIPPED, writePixels } from '../data/images/load.ts';
import { Tally } from '../data/images/tally.ts';
import { checkIdxShape, classesOf, type ImagePreparation, imageFormatOf } from '../data-loading/image-data.ts';
import type { ExamplePredictor } from '../ml/inference/predictor.ts';
import { HelioError } from '../util/errors.ts';
import type { PredictedRow, Predictions } from './predictions.ts';

export const IDX_FILE = /(?:[.-]idx\d?|ubyte|\.gz)$/i;

/** The named files, and the images at any depth in the named folders. */
export function imageFiles(named: readonly string[]): { files: readonly string[]; notices: readonly string[] } {
  const tally = new Tally();
  const files = named.flatMap((place) => (isFolder(place) ? listImages(place, tally) : [place]));
  return { files, notices: tally.notices() };
}

/** An unusable file keeps its row, with a warning and no prediction. Throws HELIO-1003 if no file is usable. */
export async function predictImages(
  files: readonly string[],
  preparation: ImagePreparation,
  predictor: ExamplePredictor,
): Promise<Predictions> {
  const { batch, inputSize } = predictor;
  const run = (features: Float32Array): Promise<Float32Array[]> => {
    const set = { count: features.length / inputSize, shape: [inputSize], features };
    applyScaling({ ...set, targets: new BigInt64Array(), outputs: 0 }, preparation.scaling);
    return predictor.run(features);
  };
  const tally = new Tally();
  const idxFiles = new Set(files.filter((file) => IDX_FILE.test(file) && !isImageFile(file)));
  const rows: PredictedRow[] = [];
  // One batch of images is in memory at a time.
  for (let first = 0; first < files.length; first += batch) {
    const group = files.slice(first, first + batch);
    const features = new Float32Array(group.length * inputSize);
    const problems = new Map<number, string>();
    for (const [i, file] of group.entries()) {
      if (idxFiles.has(file)) continue;
      const planes = await loadImage(file, imageFormatOf(preparation), tally);
      if (typeof planes === 'string') {
        problems.set(i, planes);
        tally.add(SKIPPED[planes].replace('Skipped', 'No prediction for'), file);
      } else writePixels(planes, features.subarray(i * inputSize, (i + 1) * inputSize));
    }
    const outputs = await run(features);
    for (const [i, file] of group.entries()) {
      if (idxFiles.has(file)) {
        const images = readIdxImages(file);
        checkIdxShape(file, images.shape, preparation);
        for (const [index, logits] of (await run(images.features)).entries())
          rows.push({ input: [file, index], outputs: logits, warning: undefined });
      } else {
        const input = idxFiles.size === 0 ? [file] : [file, null];
        rows.push({ input, outputs: problems.has(i) ? undefined : outputs[i], warning: problems.get(i) });
      }
    }
  }
  if (rows.every(({ outputs }) => outputs === undefined))
    throw new HelioError(
      'HELIO-1003',
      ['The run was trained on images, and --data names no usable image.', ...tally.notices()].join(' '),
      'Name PNG or JPEG files, a folder of them, or an IDX file of images.',
    );
  return {
    task: { kind: 'classification', target: 'class', classes: classesOf(preparation) },
    columns: idxFiles.size === 0 ? ['file'] : ['file', 'index'],
    rows,
    notices: tally.notices(),
  };
}
