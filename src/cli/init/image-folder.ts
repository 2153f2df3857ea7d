/** Finds class folders among the image files of a project. */
import { statSync } from 'node:fs';
import path from 'node:path';
import { isSplitName } from '../../data/images/listing.ts';

export interface FoundImages {
  readonly folder: string;
  /** All images under it, of every split. */
  readonly files: readonly string[];
  readonly bytes: number;
}

/** A subfolder with this share of the images is the data set, and the others are logos or screenshots. */
const MAIN_SHARE = 0.8;
const MIN_IMAGES_PER_CLASS = 2;

/**
 * @param images absolute paths of the image files under `place`
 * @returns the folder with at least two class folders, or with splits; undefined where there is none
 */
export function findImageFolder(place: string, images: readonly string[]): FoundImages | undefined {
  const groups = Map.groupBy(
    images.filter((file) => file !== place && path.dirname(file) !== place),
    (file) => path.relative(place, file).split(path.sep)[0]!,
  );
  const hasSplits = [...groups.keys()].filter(isSplitName).length > 1;
  const [name, largest] = [...groups].sort(([, a], [, b]) => b.length - a.length)[0] ?? [];
  if (name === undefined || largest === undefined) return undefined;
  const filled = [...groups.values()].filter(({ length }) => length >= MIN_IMAGES_PER_CLASS);
  if (!hasSplits && (filled.length < 2 || largest.length >= MAIN_SHARE * images.length)) {
    const inner = findImageFolder(path.join(place, name), largest);
    if (inner !== undefined) return inner;
  }
  if (filled.length < 2 && !hasSplits) return undefined;
  return { folder: place, files: images, bytes: images.reduce((sum, file) => sum + statSync(file).size, 0) };
}
