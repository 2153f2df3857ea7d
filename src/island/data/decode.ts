import type { ExampleRows } from '../../data/examples.ts';
import type { ShardIndex } from '../../exchange/protocol/delivery.ts';
import { HelioError } from '../../util/errors.ts';

/** Decodes delivered bytes, whether they arrive as pieces or as rows. */

export type Numbers = Uint8Array | Uint16Array | Uint32Array | Float32Array | Float64Array;
export const ARRAYS = {
  u8: Uint8Array,
  u16: Uint16Array,
  u32: Uint32Array,
  f32: Float32Array,
  f64: Float64Array,
} as const;

export const invalidData = (what: string): HelioError =>
  new HelioError(
    'HELIO-4009',
    `The data from the host are invalid: ${what}.`,
    'Ask the host, or join with files of your own: --data ./my-texts.',
  );

/** Returns undefined for more than `maxBytes`. Stops early, which defuses decompression bombs. */
export async function gunzipAtMost(packed: Uint8Array, maxBytes: number): Promise<Uint8Array<ArrayBuffer> | undefined> {
  const stream = new Blob([packed as Uint8Array<ArrayBuffer>]).stream().pipeThrough(new DecompressionStream('gzip'));
  const content = new Uint8Array(maxBytes);
  let at = 0;
  for await (const piece of stream as ReadableStream<Uint8Array>) {
    if (at + piece.length > maxBytes) return undefined;
    content.set(piece, at);
    at += piece.length;
  }
  return at === maxBytes ? content : content.slice(0, at);
}

/** @param read returns `count` numbers of a stored row, starting at its column `from` */
export function exampleRowsOf(
  { shape, outputs, numeric, scaling }: ShardIndex & { readonly kind: 'examples' },
  read: (row: number, from: number, count: number) => Numbers,
): ExampleRows {
  const size = shape.reduce((product, d) => product * d, 1);
  const scaled = scaling === null ? (features: Numbers) => features : scalerOf(scaling, size);
  return {
    shape,
    outputs,
    numeric,
    features: (row) => scaled(read(row, 0, size)),
    targets: (row) => read(row, size, numeric ? outputs : 1),
  };
}

/** Matches `applyScaling` bit for bit: each operation is rounded to float32. */
function scalerOf({ mean, deviation }: { mean: readonly number[]; deviation: readonly number[] }, size: number) {
  const each = size / mean.length;
  return (pixels: Numbers): Float32Array =>
    new Float32Array(pixels).map((pixel, i) => {
      const group = Math.floor(i / each);
      return (Math.fround(pixel / 255) - mean[group]!) / deviation[group]!;
    });
}
