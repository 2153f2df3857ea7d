/** A checkpoint's own preprocessing of images: resize, center crop and normalization. */
import type { Scaling } from '../examples.ts';
import { type Filter, type Plane, resample } from './pixels.ts';

/** Python derives this from the checkpoint's image processor (`engine/image_transform.py`). */
export interface ImageTransform {
  /** The length of the shorter side, or the height and width. */
  readonly resize: number | readonly [number, number];
  readonly crop: readonly [height: number, width: number];
  readonly filter: Filter;
  /** How half of an odd margin is rounded: `transformers` rounds down, and torchvision to even. */
  readonly rounding: 'down' | 'even';
}

/**
 * @param planes one for a grayscale image, or three
 * @param scaling of pixels from 0 to 1; null leaves them so
 * @returns [3, height, width]
 */
export function transformImage(
  planes: readonly Plane[],
  { resize, crop, filter, rounding }: ImageTransform,
  scaling: Scaling | null,
): Float32Array {
  const sides = [planes[0]!.height, planes[0]!.width];
  const [rows, columns] = sides.map((side, axis) => {
    const length = typeof resize === 'number' ? Math.floor((resize * side) / Math.min(...sides)) : resize[axis]!;
    const margin = length - crop[axis]!;
    return { length, first: (margin >> 1) + Number(rounding === 'even' && margin % 4 === 3), count: crop[axis]! };
  });
  const cropped = planes.map((plane) => resample(plane, rows!, columns!, filter).data);
  const area = crop[0] * crop[1];
  const values = new Float32Array(3 * area);
  for (let channel = 0; channel < 3; channel++) {
    const [mean, deviation] = [scaling?.mean[channel] ?? 0, scaling?.deviation[channel] ?? 1];
    // The same bits as an island computes from delivered pixels.
    const levels = new Float32Array(256).map((_, level) => (Math.fround(level / 255) - mean) / deviation);
    const pixels = cropped[channel % cropped.length]!;
    for (let i = 0; i < area; i++) values[channel * area + i] = levels[pixels[i]!]!;
  }
  return values;
}
