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
 */
export function planesOf(
  rgba: ArrayLike<number>,
  stored: { readonly width: number; readonly height: number; readonly orientation: number },
): { readonly planes: readonly Plane[]; readonly isTransparent: boolean } {
  let [hasColor, isTransparent] = [false, false];
  for (let at = 0; at < rgba.length; at += 4) {
    if (rgba[at + 3] !== 255) isTransparent = true;
    if (rgba[at + 3] !== 0 && (rgba[at] !== rgba[at + 1] || rgba[at] !== rgba[at + 2])) hasColor = true;
  }
  const { height, width } = uprightSize(stored);
  const [first, right, down] = stridesOf(stored.orientation, stored.width, stored.height);
  const planes = (hasColor ? [0, 1, 2] : [0]).map((channel) => {
    const data = new Uint8Array(height * width);
    for (let y = 0; y < height; y++)
      for (let x = 0; x < width; x++) {
        const at = 4 * (first + x * right + y * down);
        const alpha = rgba[at + 3]!;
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

/** Bilinear resampling with antialiasing (`resize(size, Image.BILINEAR)`), first the width and then the height. */
export function resize(plane: Plane, height: number, width: number): Plane {
  if (plane.height === height && plane.width === width) return plane;
  return resampleRows(resampleRows(plane, width), height);
}

/** Fractional bits of the filter weights. */
const PRECISION = 22;

/** Resamples each row to `length` pixels and transposes the result, so that two calls resize both axes. */
function resampleRows({ data, height, width }: Plane, length: number): Plane {
  const result = new Uint8Array(length * height);
  const scale = width / length;
  const radius = Math.max(1, scale);
  for (let x = 0; x < length; x++) {
    const center = (x + 0.5) * scale;
    const from = Math.max(0, Math.trunc(center - radius + 0.5));
    const to = Math.min(width, Math.trunc(center + radius + 0.5));
    const triangle = new Float64Array(to - from).map((_, i) =>
      Math.max(0, 1 - Math.abs((from + i - center + 0.5) / radius)),
    );
    const total = triangle.reduce((sum, weight) => sum + weight, 0);
    const weights = Int32Array.from(triangle, (weight) => 0.5 + (weight / total) * 2 ** PRECISION);
    for (let y = 0; y < height; y++) {
      const start = y * width + from;
      let sum = 1 << (PRECISION - 1);
      for (let i = 0; i < weights.length; i++) sum += data[start + i]! * weights[i]!;
      result[x * height + y] = Math.min(255, sum >> PRECISION);
    }
  }
  return { data: result, height: length, width: height };
}
