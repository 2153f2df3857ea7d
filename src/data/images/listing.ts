/** Finds the images in a folder, and the subfolders that are its classes. Nothing is decoded here. */
import { closeSync, openSync, readdirSync, readSync, realpathSync, statSync } from 'node:fs';
import path from 'node:path';
import { HelioError } from '../../util/errors.ts';
import { counted } from '../../util/formats/problems.ts';
import { imageTypeOf, SIGNATURE_BYTES } from './header.ts';
import { IMAGE_LIMITS, SKIPPED } from './load.ts';
import type { Tally } from './tally.ts';

/** Hidden files, and what Windows, macOS archives and Synology servers leave in folders. */
const SYSTEM_FILE = /^(\..*|thumbs\.db|ehthumbs\.db|desktop\.ini|__macosx|@eadir|icon\r|.*:zone\.identifier)$/is;
/** Files with these extensions are listed regardless of content, so that unsupported images are reported by name. */
export const IMAGE_EXTENSION = /\.(png|jpe?g|jpe|jfif|gif|bmp|tiff?|webp|hei[cf]|avif|dcm)$/i;

export function isFolder(place: string): boolean {
  try {
    return statSync(place).isDirectory();
  } catch {
    return false;
  }
}

/** Whether a file has the extension of an image, or the signature of PNG or JPEG. */
export function isImageFile(file: string): boolean {
  if (IMAGE_EXTENSION.test(file)) return true;
  try {
    const descriptor = openSync(file, 'r');
    try {
      const start = Buffer.alloc(SIGNATURE_BYTES);
      readSync(descriptor, start);
      return imageTypeOf(start) !== undefined;
    } finally {
      closeSync(descriptor);
    }
  } catch {
    return false;
  }
}

/** Orders 2.png before 10.png, identically in every locale and Unicode form. */
export function compareNames(a: string, b: string): number {
  const [x, y] = [sortKey(a), sortKey(b)];
  return x !== y ? (x < y ? -1 : 1) : a === b ? 0 : a < b ? -1 : 1;
}

const sortKey = (name: string): string => name.normalize('NFC').replace(/\d+/g, (digits) => digits.padStart(20, '0'));

/**
 * All images under a folder, sorted by path. Symbolic links are followed, except into a folder that contains them.
 *
 * @param checkLink called with each symbolic link before it is followed; it may throw
 * @throws HelioError HELIO-1003 when a folder cannot be read, or holds too many files
 */
export function listImages(root: string, tally: Tally, checkLink?: (link: string) => void): string[] {
  const images: string[] = [];
  let seen = 0;
  const visit = (folder: string, parents: readonly string[]): void => {
    const real = realpathSync(folder);
    if (parents.some((parent) => `${parent}${path.sep}`.startsWith(`${real}${path.sep}`))) {
      tally.add('Skipped {link} to a parent folder', folder);
      return;
    }
    for (const entry of entriesOf(folder)) {
      const file = path.join(folder, entry.name);
      if (++seen > IMAGE_LIMITS.files)
        throw new HelioError(
          'HELIO-1003',
          `${root} has more than ${counted(IMAGE_LIMITS.files, 'file')}.`,
          'Name a folder with fewer images.',
        );
      if (SYSTEM_FILE.test(entry.name)) {
        tally.add('Ignored {hidden or system file}');
        continue;
      }
      if (entry.isSymbolicLink()) checkLink?.(file);
      const kind = entry.isSymbolicLink() ? targetOf(file) : entry;
      if (kind?.isDirectory()) visit(file, [...parents, real]);
      else if (kind === undefined) tally.add('Skipped {broken link}', file);
      else if (kind.isFile() && isImageFile(file)) images.push(file);
      else tally.add(SKIPPED['not PNG or JPEG'], file);
    }
  };
  visit(root, []);
  return images;
}

function targetOf(link: string) {
  try {
    return statSync(link);
  } catch {
    return undefined;
  }
}

function entriesOf(folder: string) {
  try {
    return readdirSync(folder, { withFileTypes: true }).sort((a, b) => compareNames(a.name, b.name));
  } catch (error) {
    throw new HelioError(
      'HELIO-1003',
      `The folder ${folder} cannot be read (${(error as NodeJS.ErrnoException).code}).`,
      'Check its permissions, or move it out of the data.',
    );
  }
}

const subfoldersOf = (folder: string): string[] =>
  entriesOf(folder)
    .filter((entry) => !SYSTEM_FILE.test(entry.name) && !entry.isFile() && isFolder(path.join(folder, entry.name)))
    .map(({ name }) => name);

const splitName = (words: string): RegExp =>
  new RegExp(`^(?:[a-z0-9]+[ _-])?(?:${words})(?:[ _-]?(?:set|data|images))?$`, 'i');
const TRAIN = splitName('train|training');
const TEST = splitName('test|testing');
const VALIDATION = splitName('val|valid|validation|dev|eval');
const MAX_WRAPPERS = 8;

/** Whether a folder is named after a data split, such as train or val. */
export const isSplitName = (name: string): boolean => [TRAIN, TEST, VALIDATION].some((split) => split.test(name));

/**
 * The folder whose subfolders are the classes. It skips folders that only wrap another, as unpacked archives have, and
 * chooses one of the splits `train`, `val` and `test`, so that test images are never trained on.
 *
 * @param isClass whether a name is a class of the run: a site may have a single class
 */
export function findClassRoot(
  named: string,
  purpose: 'train' | 'test',
  isClass: (name: string) => boolean = () => false,
): { readonly root: string; readonly validation?: string | undefined; readonly notices: readonly string[] } {
  let root = named;
  for (let depth = 0; depth < MAX_WRAPPERS; depth++) {
    const names = subfoldersOf(root);
    const parents = names.filter((name) => !isClass(name) && subfoldersOf(path.join(root, name)).length > 0);
    if (names.length === 1 && parents.length === 1) {
      root = path.join(root, names[0]!);
      continue;
    }
    // An image class may be called "train", so a folder counts as a split only if another split folder is beside it.
    if (names.filter(isSplitName).length < 2) break;
    const [chosen] = (purpose === 'train' ? [TRAIN] : [TEST, VALIDATION, TRAIN]).flatMap((split) =>
      parents.filter((name) => split.test(name)),
    );
    const unused = names.filter((name) => name !== chosen).map((name) => JSON.stringify(name));
    if (chosen !== undefined) {
      const hint = purpose === 'train' ? ' `heliotrope eval RUN --data FOLDER` measures the model on those.' : '';
      const notice = `Read the subfolder ${JSON.stringify(chosen)} only, not ${unused.join(', ')}.${hint}`;
      const other = parents.find((name) => name !== chosen && VALIDATION.test(name));
      return { root: path.join(root, chosen), validation: other && path.join(root, other), notices: [notice] };
    }
    if (names.every((name) => isSplitName(name) && !isClass(name)))
      throw new HelioError(
        'HELIO-1003',
        `${root} has the splits ${unused.join(', ')}, and no ${purpose} split with a subfolder for each class.`,
        'Name a folder that has one subfolder of images for each class.',
      );
    break;
  }
  return { root, notices: [] };
}
