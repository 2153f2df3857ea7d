/** Turns image files into pixels of one size and channel count. */

import { readFileSync, statSync } from 'node:fs';
import { setImmediate } from 'node:timers/promises';
import { orUndefined } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';
import { decodeImage, loadDecoders } from './decode.ts';
import { DamagedImage, type ImageHeader, imageTypeOf, readHeader } from './header.ts';
import { type Plane, planesOf, resize, toGray, uprightSize } from './pixels.ts';
import type { Tally } from './tally.ts';

export const IMAGE_LIMITS = {
  /** Maximum pixels per image. A larger image is skipped before it is decoded. */
  pixels: 2 ** 26,
  fileBytes: 2 ** 28,
  /** Maximum files per folder, including subfolders. */
  files: 1_000_000,
} as const;

export interface ImageSize {
  readonly height: number;
  readonly width: number;
}

export type ImageProblem = 'damaged' | 'too large' | 'unreadable' | 'not PNG or JPEG';

export const SKIPPED: Readonly<Record<ImageProblem, string>> = {
  damaged: 'Skipped {damaged image}',
  'too large': 'Skipped {image} over the limit of 67 megapixels or 256 MiB',
  unreadable: 'Skipped {unreadable file}',
  'not PNG or JPEG': 'Skipped {file} of another type than PNG or JPEG',
};

function open(file: string): { readonly bytes: Buffer; readonly header: ImageHeader } | ImageProblem {
  try {
    if (statSync(file).size > IMAGE_LIMITS.fileBytes) return 'too large';
    const bytes = readFileSync(file);
    if (imageTypeOf(bytes) === undefined) return bytes.length === 0 ? 'damaged' : 'not PNG or JPEG';
    const header = readHeader(bytes);
    return header.width * header.height > IMAGE_LIMITS.pixels ? 'too large' : { bytes, header };
  } catch (error) {
    if (error instanceof DamagedImage) return 'damaged';
    if ((error as NodeJS.ErrnoException).code !== undefined) return 'unreadable';
    throw error;
  }
}

/** The upright size of an image, without decoding it; undefined for an unusable file. */
export function sizeOfImage(file: string): ImageSize | undefined {
  const opened = open(file);
  return typeof opened === 'string' ? undefined : uprightSize(opened.header);
}

/**
 * Decodes an image and converts it. Conversions are counted in `tally`; a problem is left to the caller.
 *
 * @param channels 1 converts color to grayscale
 * @returns one [height, width] array for a grayscale image, three for a color image
 */
export async function loadImage(
  file: string,
  { height, width, channels }: ImageSize & { readonly channels?: number },
  tally: Tally,
): Promise<readonly Uint8Array[] | ImageProblem> {
  const planes = await decodePlanes(file, tally);
  if (typeof planes === 'string') return planes;
  const losesColor = channels === 1 && planes.length === 3;
  if (losesColor) tally.add("Converted {color image} to grayscale, as the run's images are");
  if (planes[0]!.height !== height || planes[0]!.width !== width)
    tally.add(`Resized {image} to ${width} × ${height} pixels`);
  return (losesColor ? [toGray(planes)] : planes).map((plane) => resize(plane, height, width).data);
}

/**
 * Like {@link loadImage}, at the image's own size.
 * @param isPretrained ignores alpha, as `transformers` does. That also clips 16-bit gray at 255, which would turn most
 *   X-rays white, so those are scaled and reported.
 */
export async function decodePlanes(
  file: string,
  tally: Tally,
  isPretrained = false,
): Promise<readonly Plane[] | ImageProblem> {
  // Decoding blocks the thread, and a host has other runs to serve.
  await setImmediate();
  const opened = open(file);
  if (typeof opened === 'string') return opened;
  const { bytes, header } = opened;
  const rgba = await decodeImage(bytes, header).catch((error: unknown) => {
    if (error instanceof DamagedImage) return undefined;
    throw error;
  });
  if (rgba === undefined) return 'damaged';
  const { planes, isTransparent } = planesOf(rgba, header, isPretrained);
  if (header.orientation !== 1) tally.add('Rotated {image} by the Exif orientation');
  if (header.isCmyk) tally.add('Converted {image} from CMYK to RGB');
  if (header.is16Bit)
    tally.add(
      planes.every(({ data }) => data.every((value) => value < 16))
        ? 'Reduced {image} from 16 to 8 bits, which leaves them almost black (no value exceeds 4,095; rescale them first)'
        : 'Reduced {image} from 16 to 8 bits',
    );
  if (isTransparent)
    tally.add(
      isPretrained
        ? 'Ignored the transparency of {image}, as transformers does. If a drawing shows only through it, put it on a background'
        : 'Put {image} with transparency on a white background',
    );
  if (isPretrained && header.is16Bit && planes.length === 1)
    tally.add('`transformers.pipeline` would clip {16-bit image} to white: give it 8-bit copies', file);
  return planes;
}

/** A synchronous {@link decodePlanes} for a pretrained model. It throws HELIO-1003 if a file is no longer usable. */
export async function planesReader(): Promise<(file: string) => readonly Plane[]> {
  const decode = await loadDecoders();
  return (file) => {
    const opened = open(file);
    const planes =
      typeof opened !== 'string' &&
      orUndefined(() => planesOf(decode(opened.bytes, opened.header), opened.header, true).planes);
    if (planes) return planes;
    throw new HelioError(
      'HELIO-1003',
      `The image ${file} was changed or removed during the run.`,
      'Restore it, and resume the run.',
    );
  };
}

/** Writes the result of {@link loadImage} as [channels, height, width] in 0 … 1. Grayscale fills every channel. */
export function writePixels(planes: readonly Uint8Array[], target: Float32Array): void {
  const area = planes[0]!.length;
  for (let channel = 0; channel * area < target.length; channel++) {
    const plane = planes[channel % planes.length]!;
    for (let i = 0; i < area; i++) target[channel * area + i] = plane[i]! / 255;
  }
}
