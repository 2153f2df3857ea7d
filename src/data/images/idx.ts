import { existsSync, readFileSync } from 'node:fs';
import { gunzipSync } from 'node:zlib';
import { HelioError } from '../../util/errors.ts';
import { quoted } from '../../util/formats/problems.ts';
import type { ExampleSet } from '../examples.ts';
import { isFolder } from './listing.ts';

/** Images and labels in the IDX format of MNIST (yann.lecun.com/exdb/mnist), plain or gzipped. */

/** Maximum decompressed size. */
const MAX_BYTES = 2 ** 31;
const UNSIGNED_BYTE = 0x08;

/**
 * Reads images ([count, height, width] or [count, channels, height, width] of bytes, scaled to 0 … 1) and their labels.
 *
 * @throws HelioError HELIO-1003 if a file is unreadable, not IDX or truncated, or the two counts differ
 */
export function readIdx(imageFile: string, labelFile: string): ExampleSet {
  const images = readIdxImages(imageFile);
  const labels = decode(labelFile);
  const { count } = images;
  if (labels.shape.length !== 1 || labels.shape[0] !== count)
    throw invalidIdx(labelFile, `it has ${labels.shape.join(' × ')} labels for ${count} images`);
  const outputs = labels.data.reduce((max, label) => Math.max(max, label), 0) + 1;
  return { ...images, targets: BigInt64Array.from(labels.data, BigInt), outputs };
}

/** The names of classes that have only their labels. */
export const numbered = (count: number): readonly string[] =>
  Array.from({ length: count }, (_, label) => String(label));

/**
 * Reads images that are not in class folders.
 * @param known the classes of a run that has begun
 * @throws HelioError HELIO-1003 unless the files are two IDX files, and for a label that the run lacks
 */
export function readIdxPair(files: readonly string[], known?: readonly string[]) {
  const [images, labels] = files;
  if (labels === undefined || files.some(isFolder)) {
    const missing = files.find((file) => !existsSync(file));
    throw new HelioError(
      'HELIO-1003',
      missing === undefined
        ? `${files.join(' with ')} is neither a folder of images nor a pair of IDX files.`
        : `${missing} does not exist.`,
      'Pass a folder with one subfolder of PNG or JPEG images for each class, or two IDX files: the images, then their labels.',
    );
  }
  const set = readIdx(images!, labels);
  const classes = known ?? numbered(set.outputs);
  if (set.outputs > classes.length)
    throw new HelioError(
      'HELIO-1003',
      `${labels} has the label ${set.outputs - 1}, but the run has ${classes.length} classes, 0 to ${classes.length - 1}.`,
      "Remove those images, or add that class to the coordinator's data.",
    );
  const meanings = classes.slice(0, 10).map((name, label) => `${label} is ${quoted(name)}`);
  const notices = classes.some((name, label) => name !== String(label))
    ? [`IDX labels index the run's classes from 0: ${meanings.join(', ')}${classes.length > 10 ? ', …' : '.'}`]
    : [];
  return { set, classes, notices };
}

/** Reads images without labels. @throws HelioError see {@link readIdx} */
export function readIdxImages(file: string): Pick<ExampleSet, 'count' | 'shape'> & { readonly features: Float32Array } {
  const images = decode(file);
  const [count, ...sides] = images.shape;
  if (sides.length !== 2 && sides.length !== 3)
    throw invalidIdx(file, `it has ${images.shape.length} dimensions, and images have 3 or 4`);
  return {
    count: count!,
    shape: sides.length === 3 ? sides : [1, ...sides],
    features: new Float32Array(images.data).map((byte) => byte / 255),
  };
}

function decode(file: string): { readonly shape: readonly number[]; readonly data: Uint8Array } {
  const bytes = read(file);
  if (bytes.length < 4 || bytes[0] !== 0 || bytes[1] !== 0)
    throw invalidIdx(file, 'it does not begin with two zero bytes');
  if (bytes[2] !== UNSIGNED_BYTE)
    throw invalidIdx(
      file,
      `its data type is 0x${bytes[2]!.toString(16)}, but only unsigned bytes (0x08) are supported`,
    );
  const rank = bytes[3]!;
  const header = 4 + 4 * rank;
  if (rank < 1 || bytes.length < header) throw invalidIdx(file, 'its header is truncated');
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const shape = Array.from({ length: rank }, (_, i) => view.getUint32(4 + 4 * i));
  const size = shape.reduce((product, d) => product * d, 1);
  if (size === 0 || bytes.length !== header + size)
    throw invalidIdx(file, `its header says ${shape.join(' × ')}, ${header + size} bytes, and it has ${bytes.length}`);
  return { shape, data: bytes.subarray(header) };
}

function read(file: string): Uint8Array {
  try {
    const bytes = readFileSync(file);
    return bytes[0] === 0x1f && bytes[1] === 0x8b ? gunzipSync(bytes, { maxOutputLength: MAX_BYTES }) : bytes;
  } catch (error) {
    throw invalidIdx(file, `it cannot be read (${(error as NodeJS.ErrnoException).code ?? 'unknown error'})`);
  }
}

const invalidIdx = (file: string, detail: string): HelioError =>
  new HelioError(
    'HELIO-1003',
    `${file} is not a usable IDX file: ${detail}.`,
    'Use images and labels in the MNIST format, plain or gzipped, or a folder with one subfolder of PNG or JPEG images for each class.',
  );
