/** Loads a job's images: class folders of PNG and JPEG files, or a pair of IDX files. */

import { heldOutShare } from '../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import { quoted } from '../../util/formats/problems.ts';
import type { ExampleSet, Scaling } from '../examples.ts';
import { numbered, readIdxPair } from '../images/idx.ts';
import { type ImageFormat, readImageFolders } from '../images/image-folder.ts';
import { isFolder } from '../images/listing.ts';
import type { ImageListing } from '../images/original-listing.ts';
import { type Split, type SplitRequest, type SplitRule, splitImages } from '../row-order.ts';

export interface ImagePreparation {
  readonly kind: 'images';
  /** Per-channel mean and standard deviation. */
  readonly scaling: Scaling;
  /** [channels, height, width]; their product for an MLP. */
  readonly shape: readonly number[];
  readonly outputs: number;
  /** The images' size and color format. Missing in runs of version 0.2.0. */
  readonly format?: ImageFormat;
  /** The files that the run began with, if its images are in folders. */
  readonly listing?: ImageListing | undefined;
  /** The hash of the IDX files or the images that the run began with. Absent in runs of earlier versions. */
  readonly trainingSha256?: string;
  /** The hash of `data.validation`. */
  readonly validationSha256?: string;
  readonly split?: SplitRule;
}

export interface JobImages extends Split {
  /** In the shape of the model's input, not yet standardized. */
  readonly set: ExampleSet;
  readonly channels: number;
  readonly format: ImageFormat | undefined;
  readonly listing: ImageListing | undefined;
  /** The file of each example, if the images are in folders. */
  readonly imageFiles?: readonly string[] | undefined;
  readonly notices: readonly string[];
}

/** Number of CNN stages if the run file does not set them. */
const DEFAULT_STAGES = 2;

/**
 * @param files folders, or an IDX image file and an IDX label file
 * @param given the preprocessing of an existing run
 * @throws HelioError HELIO-1003 if the images cannot be read or do not match the run
 */
export async function readImages(
  job: Job,
  files: readonly string[],
  given?: ImagePreparation,
  request: SplitRequest = { share: heldOutShare(job), rule: given?.split },
): Promise<JobImages> {
  const { model, data } = job;
  const size = 'images' in data ? data.size : undefined;
  const read = files.every(isFolder)
    ? await readImageFolders(files, {
        format: given && imageFormatOf(given),
        listing: given?.listing,
        size: typeof size === 'number' ? { height: size, width: size } : size,
        // Each CNN stage halves the height and width.
        sideMultiple: model.architecture === 'cnn' ? 2 ** (model.stages?.length ?? DEFAULT_STAGES) : 1,
      })
    : { ...readIdxFiles(files, given, size !== undefined), listing: undefined, imageFiles: undefined };
  const { set, format } = read;
  const split = splitImages(set, request);
  return {
    ...split,
    set: model.architecture === 'mlp' ? { ...set, shape: [productOf(set.shape)] } : set,
    channels: format.channels,
    format: given === undefined ? format : given.format,
    listing: (given ?? read).listing,
    imageFiles: read.imageFiles,
    notices: [...read.notices, ...split.notices, ...(given === undefined ? splitNotices(job, set, split, format) : [])],
  };
}

const productOf = (shape: readonly number[]): number => shape.reduce((product, side) => product * side, 1);

/** Names of the classes, by label. */
export const classesOf = ({ format, outputs }: ImagePreparation): readonly string[] =>
  format?.classes ?? numbered(outputs);

/**
 * The format that new images are converted to.
 *
 * @throws HelioError HELIO-1003 for an MLP of version 0.2.0 whose images were not square: it stored only their area
 */
export function imageFormatOf({ format, shape, scaling, outputs }: ImagePreparation): ImageFormat {
  if (format !== undefined) return format;
  const channels = scaling.mean.length;
  const area = productOf(shape) / channels;
  const [height, width] = shape.length === 3 ? shape.slice(1) : [Math.sqrt(area), Math.sqrt(area)];
  if (Number.isInteger(height)) return { channels, height: height!, width: width!, classes: numbered(outputs) };
  throw new HelioError(
    'HELIO-1003',
    `The run uses images of ${area} pixels, but did not store their height and width.`,
    'Provide the images as an IDX file, or train the run again with this version.',
  );
}

function readIdxFiles(files: readonly string[], given: ImagePreparation | undefined, hasSize: boolean) {
  const { set, classes, notices } = readIdxPair(files, given && classesOf(given));
  if (given !== undefined) checkIdxShape(files[0]!, set.shape, given);
  else if (hasSize)
    throw new HelioError('HELIO-1003', 'data.size is set, but IDX images cannot be resized.', 'Remove data.size.');
  const [channels, height, width] = set.shape as [number, number, number];
  return { set, format: { channels, height, width, classes }, notices };
}

/** @throws HelioError HELIO-1003 if the IDX images differ in shape from the run's */
export function checkIdxShape(
  file: string,
  shape: readonly number[],
  { format, shape: input }: ImagePreparation,
): void {
  const wanted = format === undefined ? input : [format.channels, format.height, format.width];
  if (wanted.length === 1 ? productOf(shape) === wanted[0] : shape.join() === wanted.join()) return;
  throw new HelioError(
    'HELIO-1003',
    `${file} has images of ${shape.join(' × ')} (channels × height × width), but the run expects ${wanted.join(' × ')}.`,
    'Provide IDX images of that shape, or PNG or JPEG files, which are resized.',
  );
}

/** Warns about a degenerate split, which very small classes can cause. */
function splitNotices(job: Job, { targets }: ExampleSet, split: Split, { classes }: ImageFormat): readonly string[] {
  const labelsOf = (rows: Uint32Array) => new Set(Array.from(rows, (row) => Number(targets[row])));
  const [trained, heldOut] = [labelsOf(split.training), labelsOf(split.validation)];
  const untrained = [...heldOut].find((label) => !trained.has(label));
  const remedy = 'Change data.validationFraction, or add images.';
  if (untrained !== undefined) return [`All images of the class ${quoted(classes[untrained])} are held out. ${remedy}`];
  return heldOut.size === 1 && trained.size > 1 && !job.data.private
    ? [`All held-out images are of the class ${quoted(classes[[...heldOut][0]!])}. ${remedy}`]
    : [];
}
