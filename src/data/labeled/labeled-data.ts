/** Reads a classifier's examples from a table, from class folders or from IDX files. No pixels are kept. */
import path from 'node:path';
import { HelioError } from '../../util/errors.ts';
import { counted, quoted } from '../../util/formats/problems.ts';
import type { ExampleSet } from '../examples.ts';
import { readIdxPair } from '../images/idx.ts';
import { labelClassFolders, listClassFolders } from '../images/image-folder.ts';
import { isFolder } from '../images/listing.ts';
import { type ImageListing, listingOf } from '../images/original-listing.ts';
import type { Plane } from '../images/pixels.ts';
import { Tally } from '../images/tally.ts';
import { findUsableImages } from '../images/usable-images.ts';
import { labelText } from '../tables/labels.ts';
import { locate } from '../tables/number-column.ts';
import { fileNotices, listed, requireColumn, type TablePart } from '../tables/table-parts.ts';
import { encodeLabels, type Labels, labelNames, labelsNamed } from './labels.ts';

/** The path of an image, or its pixels. */
export type ImageInput = { readonly file: string } | { readonly planes: readonly Plane[] };
export type RawInput = ImageInput | { readonly texts: readonly string[] };

export interface LabeledData extends Pick<ExampleSet, 'count' | 'targets' | 'outputs'> {
  readonly labels: Labels;
  inputOf(row: number): RawInput;
  /** Equal for equal inputs. It decides a row's place in the split, so it must never change. */
  contentOf(row: number): string;
  /** The file of each example, for images. */
  readonly imageFiles?: readonly string[];
  readonly listing?: ImageListing;
  readonly notices: readonly string[];
}

export interface InputColumns {
  readonly kind: 'text' | 'images';
  /** Empty for a run that began with class folders or IDX files. */
  readonly columns: readonly string[];
}

/** Each row's texts, or the path of its image, which starts at its table's folder. Undefined for an empty row. */
export function tableInputs(parts: readonly TablePart[], { kind, columns }: InputColumns): (RawInput | undefined)[] {
  return parts.flatMap((part) => {
    const cells = columns.map((name) => requireColumn(part, name));
    return Array.from({ length: part.rowCount }, (_, row) => {
      const nested = cells.findIndex((column) => isNested(column[row]));
      if (nested !== -1)
        throw new HelioError(
          'HELIO-1003',
          `${part.where(row)}: ${columns[nested]} holds a list, a record or bytes, not ${kind === 'text' ? 'a text' : 'a path'}.`,
          kind === 'text'
            ? 'Name a column of strings in data.text.'
            : 'Save the images as files, and list their paths.',
        );
      const texts = cells.map((column) => labelText(column[row]));
      if (texts.every((text) => text === '')) return undefined;
      return kind === 'text' ? { texts } : { file: path.resolve(path.dirname(part.file), portable(texts[0]!)) };
    });
  });
}

const isNested = (cell: unknown): boolean => typeof cell === 'object' && cell !== null && !(cell instanceof Date);

const portable = (file: string): string => (path.sep === '/' ? file.replaceAll('\\', '/') : file);

/**
 * Leaves out the rows without a label or a usable input.
 * @param cache the folder of `findUsableImages`
 * @throws HelioError HELIO-1003 for a missing column or an unknown label, or if no row is left
 */
export async function readLabeledTable(
  parts: readonly TablePart[],
  input: InputColumns,
  labels: Labels,
  cache: string,
): Promise<LabeledData> {
  const { rows: labeled, targets, outputs, notices } = encodeLabels(parts, labels);
  const all = tableInputs(parts, input);
  const filled = [...labeled.keys()].filter((i) => all[labeled[i]!] !== undefined);
  const inputs = filled.map((i) => all[labeled[i]!]!);
  const files = inputs.flatMap((each) => ('file' in each ? [each.file] : []));
  const images = input.kind === 'images' ? await findUsableImages(files, cache) : undefined;
  const used = [...filled.keys()].filter((i) => images?.hashes[i] !== null);
  const empty = labeled.filter((row) => all[row] === undefined);
  const skipped = [...emptyNotices(parts, input, empty), ...(images?.notices ?? [])];
  if (used.length === 0)
    throw new HelioError(
      'HELIO-1003',
      [`The table ${parts[0]!.file} has no row with both ${input.columns[0]} and a label.`, ...skipped].join(' '),
      files.length === 0
        ? `Check data.${input.kind === 'text' ? 'text' : 'image'} and data.target.`
        : `List PNG or JPEG files on this machine. Paths start at the table's folder, so the first is ${files[0]}.`,
    );
  const width = targets instanceof Float64Array ? outputs : 1;
  const place = (at: number): number => filled[used[Math.floor(at / width)]!]! * width + (at % width);
  return {
    labels,
    count: used.length,
    outputs,
    targets:
      targets instanceof Float64Array
        ? new Float64Array(used.length * width).map((_, at) => targets[place(at)]!)
        : new BigInt64Array(used.length).map((_, at) => targets[place(at)]!),
    inputOf: (row) => inputs[used[row]!]!,
    contentOf: (row) => images?.hashes[used[row]!] ?? JSON.stringify(inputs[used[row]!]),
    ...(images && { imageFiles: used.map((i) => files[i]!) }),
    notices: [...fileNotices(parts), ...notices, ...skipped],
  };
}

function emptyNotices(parts: readonly TablePart[], { columns }: InputColumns, rows: readonly number[]): string[] {
  if (rows.length === 0) return [];
  const [part, index] = locate(parts, rows[0]!);
  return [
    `Left out ${counted(rows.length, 'row')} with an empty ${columns.join(' and ')} (first: ${part.where(index)}).`,
  ];
}

/**
 * Notices about the classes that have too few usable examples.
 * @throws HelioError HELIO-1003 if the rows that were left out leave only one class
 */
export function checkClasses({ labels, targets, notices }: LabeledData): readonly string[] {
  if (labels.task !== 'classification') return [];
  const names = labelNames(labels);
  const counts = names.map(() => 0);
  for (const label of targets) counts[Number(label)]!++;
  const [none, single] = [0, 1].map((n) => names.filter((_, label) => counts[label] === n)) as [string[], string[]];
  if (names.length - none.length < 2)
    throw new HelioError(
      'HELIO-1003',
      [`Every usable example has the label ${quoted(names[Number(targets[0])])}.`, ...notices].join(' '),
      'A classifier needs examples of two or more classes: correct the others, or add some.',
    );
  return [
    none.length > 0 &&
      `No usable example for ${counted(none.length, 'label')}: ${listed(none)}. The model cannot learn a class without examples.`,
    single.length > 0 &&
      `Only one example each for ${counted(single.length, 'label')}: ${listed(single)}. That is too few to learn and validate a class: add examples, or correct a typing error.`,
  ].filter((notice) => notice !== false);
}

/**
 * @param folders class folders, or the IDX files of images and of their labels
 * @param known the labels of a run that has begun
 * @param listing the files that it began with
 */
export async function readLabeledImages(
  folders: readonly string[],
  cache: string,
  known?: Labels,
  listing?: ImageListing,
): Promise<LabeledData> {
  if (!folders.every(isFolder)) return readLabeledIdx(folders, known);
  const [tally, knownClasses] = [new Tally(), known && labelNames(known)];
  const found = listClassFolders(folders, knownClasses, listing, tally);
  const { hashes, notices } = await findUsableImages(
    found.images.map(({ file }) => file),
    cache,
  );
  const images = found.images.flatMap((image, i) => (hashes[i] === null ? [] : [{ ...image, hash: hashes[i]! }]));
  const skipped = [...tally.notices(), ...notices];
  const { classes, labels, notices: ofClasses } = labelClassFolders(folders.join(', '), images, knownClasses, skipped);
  return {
    labels: known ?? labelsNamed('classification', 'class', classes),
    count: images.length,
    outputs: classes.length,
    targets: BigInt64Array.from(labels, BigInt),
    inputOf: (row) => images[row]!,
    contentOf: (row) => images[row]!.hash,
    imageFiles: images.map(({ file }) => file),
    listing: listingOf(found.images),
    notices: [...found.notices, ...skipped, ...ofClasses],
  };
}

/** The planes of an image among the pixels of an IDX file. */
export function idxPlanes({ shape, features }: Pick<ExampleSet, 'shape' | 'features'>, row: number): Plane[] {
  const [channels, height, width] = shape as [number, number, number];
  return Array.from({ length: channels }, (_, channel) => {
    const begin = (row * channels + channel) * height * width;
    const data = Uint8Array.from(features.subarray(begin, begin + height * width), (x) => Math.round(255 * x));
    return { data, height, width };
  });
}

function readLabeledIdx(files: readonly string[], known: Labels | undefined): LabeledData {
  const { set, classes, notices } = readIdxPair(files, known && labelNames(known));
  return {
    ...set,
    labels: known ?? labelsNamed('classification', 'class', classes),
    outputs: classes.length,
    inputOf: (row) => ({ planes: idxPlanes(set, row) }),
    contentOf: (row) => idxPlanes(set, row)[0]!.data.join(),
    notices,
  };
}
