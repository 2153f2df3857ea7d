/** Reads folders with one subfolder of PNG and JPEG images for each class. */
import { totalmem } from 'node:os';
import path from 'node:path';
import { HelioError } from '../../util/errors.ts';
import { foldName, normalizeText } from '../../util/formats/cells.ts';
import { counted, quoted } from '../../util/formats/problems.ts';
import type { ExampleSet } from '../examples.ts';
import { permutation } from '../permutation.ts';
import { compareNames, findClassRoot, listImages } from './listing.ts';
import { type ImageSize, loadImage, SKIPPED, sizeOfImage, writePixels } from './load.ts';
import { type ImageListing, listingOf, originalImages } from './original-listing.ts';
import { Tally } from './tally.ts';

/** How images become examples. It is decided once for a run and stored with it. */
export interface ImageFormat extends ImageSize {
  readonly channels: number;
  /** Names of the classes, by label. */
  readonly classes: readonly string[];
}

export interface ImageFolderOptions {
  /** The format of an existing run. If omitted, it is inferred from the images. */
  readonly format?: ImageFormat | undefined;
  /** Fingerprint of the files that an existing run began with. Pass it only when reading that run's own folders. */
  readonly listing?: ImageListing | undefined;
  readonly size?: ImageSize | undefined;
  /** An inferred height and width are multiples of this. */
  readonly sideMultiple?: number;
}

export interface ImageFolder {
  /** The pixels as [channels, height, width], scaled to 0 … 1. */
  readonly set: ExampleSet;
  readonly format: ImageFormat;
  readonly listing: ImageListing;
  /** The file of each example. */
  readonly imageFiles: readonly string[];
  /** Notices about images that were skipped or converted. */
  readonly notices: readonly string[];
}

interface ClassImage {
  readonly file: string;
  /** The name of its class folder. */
  readonly folder: string;
}

/** @throws HelioError HELIO-1003 without usable images, with a class that the run lacks, or beyond this machine's memory */
export async function readImageFolders(
  folders: readonly string[],
  options: ImageFolderOptions = {},
): Promise<ImageFolder> {
  const { format: known } = options;
  const source = folders.join(', ');
  const tally = new Tally();
  const { images: listed, notices: ofListing } = listClassFolders(folders, known?.classes, options.listing, tally);
  const size = known ?? options.size ?? chooseSize(listed, options.sideMultiple ?? 1);
  checkMemory(source, listed.length, size, known?.channels ?? 1);
  const images: (ClassImage & { readonly planes: readonly Uint8Array[] })[] = [];
  for (const image of listed) {
    const planes = await loadImage(image.file, size, tally);
    if (typeof planes === 'string') tally.add(SKIPPED[planes], image.file);
    else images.push({ ...image, planes });
  }
  const { classes, labels, notices: ofClasses } = labelClassFolders(source, images, known?.classes, tally.notices());
  const grayscale = images.filter(({ planes }) => planes.length === 1).length;
  const channels = known?.channels ?? (grayscale === images.length ? 1 : 3);
  const { height, width } = size;
  checkMemory(source, images.length, size, channels);
  const ordered = mixClasses(images.map((image, i) => ({ ...image, label: labels[i]! })));
  const length = channels * height * width;
  const features = new Float32Array(ordered.length * length);
  for (const [row, { planes }] of ordered.entries())
    writePixels(planes, features.subarray(row * length, (row + 1) * length));
  const targets = BigInt64Array.from(ordered, ({ label }) => BigInt(label));
  return {
    set: { count: ordered.length, shape: [channels, height, width], features, targets, outputs: classes.length },
    format: { channels, height, width, classes },
    listing: listingOf(listed),
    imageFiles: ordered.map(({ file }) => file),
    notices: [
      ...ofListing,
      ...tally.notices(),
      ...(channels === 3 && grayscale > 0 ? [`Converted ${counted(grayscale, 'grayscale image')} to RGB.`] : []),
      ...ofClasses,
    ],
  };
}

/** The images that a run reads from class folders. Nothing is decoded. @param known the classes of an existing run */
export function listClassFolders(
  folders: readonly string[],
  known: readonly string[] | undefined,
  listing: ImageListing | undefined,
  tally: Tally,
): { readonly images: readonly ClassImage[]; readonly notices: readonly string[] } {
  const roots = folders.map((folder) => findClassRoot(folder, 'train', isClassOf(known ?? [])));
  const { images, notices } = originalImages(
    roots.flatMap(({ root }) => listClasses(root, tally)),
    listing,
  );
  return { images, notices: [...notices, ...roots.flatMap((root) => root.notices)] };
}

/**
 * The classes, and the label of each usable image.
 * @param skipped says why other images are not usable
 */
export function labelClassFolders(
  source: string,
  images: readonly ClassImage[],
  known: readonly string[] | undefined,
  skipped: readonly string[],
): { readonly classes: readonly string[]; readonly labels: readonly number[]; readonly notices: readonly string[] } {
  if (images.length === 0) throw noImages(source, skipped);
  const names = [...new Set(images.map(({ folder }) => folder))];
  const classes = known ?? chooseClasses(source, names);
  const byKey = new Map(classes.map((name, label) => [classKey(name), label]));
  const byName = new Map(names.map((name) => [name, byKey.get(classKey(name))]));
  const unknown = names.find((name) => byName.get(name) === undefined);
  if (unknown !== undefined) throw unknownClass(source, unknown, classes);
  return {
    classes,
    labels: images.map(({ folder }) => byName.get(folder)!),
    notices: classNotices(names, classes, byKey),
  };
}

/** Images at any depth belong to the subfolder of `root` that they are in. */
function listClasses(root: string, tally: Tally): readonly ClassImage[] {
  const files = listImages(root, tally);
  const images = files.flatMap((file) => {
    const [folder, ...rest] = path.relative(root, file).split(path.sep);
    if (rest.length > 0) return [{ file, folder: folder! }];
    tally.add('Skipped {image} outside the class folders', file);
    return [];
  });
  if (images.length === 0) throw noImages(root, tally.notices());
  return images;
}

const LAYOUT =
  'Give a folder with one subfolder of PNG or JPEG images for each class, such as cat/1.png and dog/2.jpg.';

const noImages = (source: string, skipped: readonly string[]): HelioError =>
  new HelioError('HELIO-1003', [`${source} has no usable image in a subfolder.`, ...skipped].join(' '), LAYOUT);

const someOf = (names: readonly string[]): string =>
  `${names.slice(0, 20).map(quoted).join(', ')}${names.length > 20 ? ', …' : ''}`;

const unknownClass = (source: string, folder: string, classes: readonly string[]): HelioError =>
  new HelioError(
    'HELIO-1003',
    `${source} has the class folder ${quoted(folder)}, and the run's classes are ${someOf(classes)}.`,
    'Rename the folder to one of these, or move it out of the data.',
  );

/** Equal for all spellings of a class: case, Unicode forms, separators between words, and leading zeros. */
const classKey = (name: string): string =>
  foldName(name)
    .replace(/(?<=[\p{L}\p{N}])[ _-]+(?=[\p{L}\p{N}])/gu, ' ')
    .replace(/^0+(?=\d+$)/, '');

/** Tells whether a folder's name is one of the classes, in any spelling. */
export function isClassOf(classes: readonly string[]): (name: string) => boolean {
  const keys = new Set(classes.map(classKey));
  return (name) => keys.has(classKey(name));
}

/** The largest label of an IDX file. */
const MAX_NUMBERED_CLASS = 255;

/** Orders the classes. If all folder names are small integers, those are the labels; otherwise the names are sorted. */
function chooseClasses(source: string, folders: readonly string[]): readonly string[] {
  const byKey = Map.groupBy(folders, classKey);
  if (byKey.size < 2)
    throw new HelioError('HELIO-1003', `${source} has images of only one class, ${quoted(folders[0])}.`, LAYOUT);
  const keys = [...byKey.keys()].sort(compareNames);
  if (keys.every((key) => /^\d+$/.test(key) && Number(key) <= MAX_NUMBERED_CLASS))
    return Array.from({ length: Number(keys.at(-1)) + 1 }, (_, label) => String(label));
  return keys.map((key) => normalizeText(byKey.get(key)![0]!));
}

function classNotices(folders: readonly string[], classes: readonly string[], labels: ReadonlyMap<string, number>) {
  const pairs = folders.map((folder) => [normalizeText(folder), classes[labels.get(classKey(folder))!]!] as const);
  const respelled = pairs.filter(([folder, name]) => folder !== name);
  const present = new Set(pairs.map(([, name]) => name));
  const absent = classes.filter((name) => !present.has(name));
  const examples = respelled.slice(0, 5).map(([folder, name]) => `${quoted(folder)} as ${quoted(name)}`);
  return [
    ...(respelled.length === 0
      ? []
      : [`Matched ${counted(respelled.length, 'folder')} to a class in another spelling: ${examples.join(', ')}.`]),
    ...(absent.length === 0
      ? []
      : [`No images of ${absent.length} of the ${classes.length} classes: ${someOf(absent)}.`]),
  ];
}

/** Images of uniform size are not resized if no side exceeds this. */
const MAX_KEPT_SIDE = 128;
/** The longer side that other images are reduced to. */
const DEFAULT_SIDE = 64;
const MAX_MEASURED = 1_000;

/** The median size of evenly spread images, reduced where it is large. */
function chooseSize(images: readonly ClassImage[], multiple: number): ImageSize {
  const every = Math.ceil(images.length / MAX_MEASURED);
  const sizes = images.flatMap(({ file }, i) => (i % every === 0 ? (sizeOfImage(file) ?? []) : []));
  const median = (side: keyof ImageSize): number =>
    sizes.map((size) => size[side]).sort((a, b) => a - b)[sizes.length >> 1] ?? DEFAULT_SIDE;
  const [height, width] = [median('height'), median('width')];
  const isUniform = sizes.every((size) => size.height === height && size.width === width);
  const longer = Math.max(height, width);
  const scale = longer <= (isUniform ? MAX_KEPT_SIDE : DEFAULT_SIDE) ? 1 : DEFAULT_SIDE / longer;
  const rounded = (side: number): number => multiple * Math.max(1, Math.round((side * scale) / multiple));
  return { height: rounded(height), width: rounded(width) };
}

/** Memory per pixel and channel: one byte while decoding, plus four for the float32 result. */
const BYTES_PER_VALUE = 5;

function checkMemory(source: string, count: number, { height, width }: ImageSize, channels: number): void {
  const needed = BYTES_PER_VALUE * count * channels * height * width;
  const available = Math.min(totalmem(), process.constrainedMemory() || Infinity);
  if (needed <= available) return;
  const gigabytes = (bytes: number): string => `${(bytes / 1e9).toFixed(1)} GB`;
  throw new HelioError(
    'HELIO-1003',
    `${counted(count, 'image')} of ${width} × ${height} pixels in ${source} need at least ${gigabytes(needed)} of memory, and this machine has ${gigabytes(available)}.`,
    'Set a smaller data.size in the run file, or use fewer images.',
  );
}

/**
 * Shards are consecutive rows, so rows sorted by class would give each island other classes. Files that are numbered
 * across the classes, as exported data sets are, keep that order. All others get a fixed shuffle.
 */
function mixClasses<T extends { readonly file: string; readonly label: number }>(images: readonly T[]): readonly T[] {
  const numbers = images.map(({ file }) => Number(/^\D*(\d+)$/.exec(path.parse(file).name)?.[1]));
  if (!numbers.some(Number.isNaN) && new Set(numbers).size === images.length) {
    const numbered = images
      .map((_, i) => i)
      .sort((a, b) => numbers[a]! - numbers[b]!)
      .map((i) => images[i]!);
    const changes = numbered.filter(({ label }, i) => i > 0 && label !== numbered[i - 1]!.label).length;
    if (changes >= images.length / 4 && changes >= new Set(images.map(({ label }) => label)).size) return numbered;
  }
  const byClass = images.toSorted((a, b) => a.label - b.label);
  const order = permutation(images.length, 0);
  return byClass.map((_, i) => byClass[order(i)]!);
}
