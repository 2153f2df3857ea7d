/** Predicts the classes of images: PNG and JPEG files, folders of them, and IDX files. */

import { readIdxImages } from '../../data/images/idx.ts';
import { isFolder, isImageFile, listImages } from '../../data/images/listing.ts';
import { Tally } from '../../data/images/tally.ts';
import { type ImageInput, idxPlanes } from '../../data/labeled/labeled-data.ts';
import type { ClassifierPreparation } from '../../data/loading/classifier-data.ts';
import { checkIdxShape, type ImagePreparation } from '../../data/loading/image-data.ts';
import type { ExamplePredictor } from '../inference/predictor.ts';
import { type InputCell, type Predictions, taskOf } from './predictions.ts';
import { predictInputs } from './raw-inputs.ts';

const IDX_FILE = /(?:[.-]idx\d?|ubyte|\.gz)$/i;

/** The named files, and the images at any depth in the named folders. */
export function imageFiles(named: readonly string[]): { files: readonly string[]; notices: readonly string[] } {
  const tally = new Tally();
  const files = named.flatMap((place) => (isFolder(place) ? listImages(place, tally) : [place]));
  return { files, notices: tally.notices() };
}

/** An unusable file keeps its row, with a warning and no prediction. Throws HELIO-1003 if no file is usable. */
export async function predictImages(
  files: readonly string[],
  preparation: ImagePreparation | ClassifierPreparation,
  predictor: ExamplePredictor,
): Promise<Predictions> {
  const images = files.flatMap((file): (ImageInput & { readonly cells: readonly InputCell[] })[] => {
    if (!IDX_FILE.test(file) || isImageFile(file)) return [{ cells: [file], file }];
    const set = readIdxImages(file);
    if (preparation.kind === 'images') checkIdxShape(file, set.shape, preparation);
    return Array.from({ length: set.count }, (_, row) => ({ cells: [file, row], planes: idxPlanes(set, row) }));
  });
  const { results, notices } = await predictInputs(images, preparation, predictor);
  const columns = images.some(({ cells }) => cells.length > 1) ? ['file', 'index'] : ['file'];
  const rows = images.map(({ cells }, i) => ({ input: columns.map((_, at) => cells[at] ?? null), ...results[i]! }));
  return { task: taskOf(preparation), columns, rows, notices };
}
