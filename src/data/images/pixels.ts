/** Pixel operations on 8-bit planes. Each gives the same bytes as the Pillow call that its comment names. */

/** One channel: [height, width]. */
export interface Plane {
  readonly data: Uint8Array;
  readonly height: number;
  readonly width: number;
}

/**
 * Red, green and blue of an RGBA image over a white background (`Image.alpha_composite`), upright according to its Exif
 * orientation (`ImageOps.exif_transpose`). An image without color has one plane.
 * @param ignoresAlpha keeps the stored color of transparent pixels instead (`convert('RGB')`)
 */
export function planesOf(
  rgba: ArrayLike<number>,
  stored: { readonly width: number; readonly height: number; readonly orientation: number },
  ignoresAlpha = false,
): { readonly planes: readonly Plane[]; readonly isTransparent: boolean } {
  let [hasColor, isTransparent] = [false, false];
  for (let at = 0; at < rgba.length; at += 4) {
    if (rgba[at + 3] !== 255) isTransparent = true;
    if ((ignoresAlpha || rgba[at + 3] !== 0) && (rgba[at] !== rgba[at + 1] || rgba[at] !== rgba[at + 2]))
      hasColor = true;
  }
  const { height, width } = uprightSize(stored);
  const [first, right, down] = stridesOf(stored.orientation, stored.width, stored.height);
  const planes = (hasColor ? [0, 1, 2] : [0]).map((channel) => {
    const data = new Uint8Array(height * width);
    for (let y = 0; y < height; y++)
      for (let x = 0; x < width; x++) {
        const at = 4 * (first + x * right + y * down);
        const alpha = ignoresAlpha ? 255 : rgba[at + 3]!;
        const value = rgba[at + channel]!;
        data[y * width + x] = alpha === 255 ? value : Math.round((value * alpha) / 255) + 255 - alpha;
      }
    return { data, height, width };
  });
  return { planes, isTransparent };
}

/** Orientations 5 to 8 swap the sides. */
export const uprightSize = ({ width, height, orientation }: Parameters<typeof planesOf>[1]) =>
  orientation >= 5 ? { height: width, width: height } : { height, width };

/** The stored pixel that is shown at the top left, and the steps to its right and lower neighbors. */
function stridesOf(orientation: number, width: number, height: number): readonly [number, number, number] {
  const [topRight, bottomLeft, bottomRight] = [width - 1, (height - 1) * width, height * width - 1];
  const strides = [
    [0, 1, width],
    [topRight, -1, width],
    [bottomRight, -1, -width],
    [bottomLeft, 1, -width],
    [0, width, 1],
    [bottomLeft, -width, 1],
    [bottomRight, -width, -1],
    [topRight, width, -1],
  ] as const;
  return strides[orientation - 1]!;
}

/** Luma by ITU-R BT.601 (`convert('L')`). */
export function toGray([red, green, blue]: readonly Plane[]): Plane {
  const data = red!.data.map((r, i) => (r * 19_595 + green!.data[i]! * 38_470 + blue!.data[i]! * 7_471 + 0x8000) >> 16);
  return { ...red!, data };
}

/** Bilinear resampling with antialiasing (`resize(size, Image.BILINEAR)`). */
export const resize = (plane: Plane, height: number, width: number): Plane =>
  resample(plane, { length: height, first: 0, count: height }, { length: width, first: 0, count: width }, 'bilinear');

const sinc = (x: number): number => (x === 0 ? 1 : Math.sin(Math.PI * x) / (Math.PI * x));

/** Pillow's filters: the radius, and the weight at a distance within it. */
const FILTERS = {
  bilinear: [1, (x: number) => 1 - x],
  bicubic: [2, (x: number) => (x < 1 ? (1.5 * x - 2.5) * x * x + 1 : -0.5 * (((x - 5) * x + 8) * x - 4))],
  lanczos: [3, (x: number) => sinc(x) * sinc(x / 3)],
} as const;
export type Filter = keyof typeof FILTERS;

/** An axis is resized to `length` pixels, of which `count` are kept, from the `first`. */
export interface Axis {
  readonly length: number;
  readonly first: number;
  readonly count: number;
}

/** `resize(size, filter).crop(box)`: first the width and then the height. Only the kept pixels are computed. */
export function resample(plane: Plane, rows: Axis, columns: Axis, filter: Filter): Plane {
  const isKept = ({ length, count }: Axis, side: number): boolean => length === side && count === side;
  if (isKept(rows, plane.height) && isKept(columns, plane.width)) return plane;
  return resampleRows(resampleRows(plane, columns, filter), rows, filter);
}

/** Fractional bits of the filter weights. */
const PRECISION = 22;

/** Resamples each row and transposes the result, so that two calls resize both axes. */
function resampleRows({ data, height, width }: Plane, { length, first, count }: Axis, filter: Filter): Plane {
  const result = new Uint8ClampedArray(count * height);
  const [support, weightAt] = FILTERS[filter];
  const scale = width / length;
  const stretch = Math.max(1, scale);
  const exact = new Float64Array(2 * Math.ceil(support * stretch) + 1);
  const weights = new Int32Array(exact.length);
  for (let x = 0; x < count; x++) {
    const center = (first + x + 0.5) * scale;
    const from = Math.max(0, Math.trunc(center - support * stretch + 0.5));
    const taps = Math.min(width, Math.trunc(center + support * stretch + 0.5)) - from;
    let total = 0;
    for (let i = 0; i < taps; i++) {
      const distance = Math.abs((from + i - center + 0.5) / stretch);
      exact[i] = distance < support ? weightAt(distance) : 0;
      total += exact[i]!;
    }
    for (let i = 0; i < taps; i++) weights[i] = (exact[i]! < 0 ? -0.5 : 0.5) + (exact[i]! / total) * 2 ** PRECISION;
    for (let y = 0; y < height; y++) {
      const start = y * width + from;
      let sum = 1 << (PRECISION - 1);
      for (let i = 0; i < taps; i++) sum += data[start + i]! * weights[i]!;
      result[x * height + y] = sum >> PRECISION;
    }
  }
  return { data: new Uint8Array(result.buffer), height: count, width: height };
}
