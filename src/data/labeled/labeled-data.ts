/** Reads a classifier's examples from a table, from class folders or from IDX files. No pixels are kept. */
import path from 'node:path';
import { counted, quoted } from '../../formats/problems.ts';
import { HelioError } from '../../util/errors.ts';
import type { ExampleSet } from '../examples.ts';
import { readIdx } from '../images/idx.ts';
import { labelClassFolders, listClassFolders } from '../images/image-folder.ts';
import { isFolder } from '../images/listing.ts';
import { type ImageListing, listingOf } from '../images/original-listing.ts';
import type { Plane } from '../images/pixels.ts';
import { Tally } from '../images/tally.ts';
import { findUsableImages } from '../images/usable-images.ts';
import { locate } from '../tables/number-column.ts';
import { fileNotices, listed, openTable, requireColumn, type TablePart } from '../tables/table-parts.ts';
import { cellText } from './columns.ts';
import { encodeLabels, type Labels, labelNames, labelsNamed } from './labels.ts';

/** One or two texts, the path of an image, or the pixels of an IDX file. */
export type RawInput = { readonly texts: readonly string[] } | { readonly file: string } | { readonly planes: Plane[] };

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
      const texts = cells.map((column) => cellText(column[row]).trim());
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
  const skipped = [
    ...emptyNotices(
      parts,
      input,
      labeled.filter((row) => all[row] === undefined),
    ),
    ...(images?.notices ?? []),
  ];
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

/** The tables of a run that has begun, or of one of its sites. */
export async function openLabeledTable(files: readonly string[], input: InputColumns, labels: Labels) {
  if (input.columns.length === 0 || files.some(isFolder))
    throw new HelioError(
      'HELIO-1003',
      `The run reads ${input.columns.length === 0 ? 'class folders of images' : 'a table'}, and ${files.join(', ')} is none.`,
      input.columns.length === 0
        ? 'Name a folder with one subfolder of PNG or JPEG images for each class.'
        : `Name a table with the columns ${[...input.columns, ...labels.layout.targets.map(({ name }) => name)].join(', ')}.`,
    );
  return openTable(files, [labels.layout.targets[0]!.name]);
}

/**
 * @param known the labels of a run that has begun
 * @param listing the files that it began with
 */
export async function readLabeledFolders(
  folders: readonly string[],
  cache: string,
  known?: Labels,
  listing?: ImageListing,
): Promise<LabeledData> {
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

/** @throws HelioError HELIO-1003 for a label that the run lacks */
export function readLabeledIdx(images: string, labelFile: string, known?: Labels): LabeledData {
  const set = readIdx(images, labelFile);
  const labels =
    known ??
    labelsNamed(
      'classification',
      'class',
      Array.from({ length: set.outputs }, (_, i) => `${i}`),
    );
  const outputs = labelNames(labels).length;
  if (set.outputs > outputs)
    throw new HelioError(
      'HELIO-1003',
      `${labelFile} has the label ${quoted(set.outputs - 1)}, but the run has ${outputs} classes, 0 to ${outputs - 1}.`,
      "Remove those images, or add that class to the host's data.",
    );
  const contentOf = (row: number): string => idxPlanes(set, row)[0]!.data.join();
  return { ...set, labels, outputs, inputOf: (row) => ({ planes: idxPlanes(set, row) }), contentOf, notices: [] };
}
