import { bfloat16ToFloat32, float16ToFloat32, float32ToBfloat16, float32ToFloat16 } from './half.ts';
import type { TensorSource } from './tensor-source.ts';
import { byRows } from './tensor-views.ts';

/** Reads, replaces and appends single rows of a large table [rows, width] without loading it. */

export const readRow = (table: TensorSource, row: number): Float32Array =>
  table.read(row * table.shape[1]!, (row + 1) * table.shape[1]!);

/** The rows `ids` of a table, in that order. */
export const selectedRows = (table: TensorSource, ids: readonly number[]): TensorSource =>
  byRows([ids.length, table.shape[1]!], (first, last) => {
    const values = new Float32Array((last - first) * table.shape[1]!);
    for (const [i, id] of ids.slice(first, last).entries()) values.set(readRow(table, id), i * table.shape[1]!);
    return values;
  });

const SAMPLED_ROWS = 512;

/** Evenly spaced rows, which stand for the whole table. */
export function sampleRows(table: TensorSource): readonly Float32Array[] {
  const rows = table.shape[0]!;
  const count = Math.min(rows, SAMPLED_ROWS);
  return Array.from({ length: count }, (_, i) => readRow(table, Math.floor((i * rows) / count)));
}

export const meanOf = (rows: readonly Float32Array[]): Float32Array =>
  rows[0]!.map((_, column) => rows.reduce((sum, row) => sum + row[column]!, 0) / rows.length);

/**
 * The table with row `ids[i]` set to `rowAt(i)`. Ids beyond its end extend it, and must leave no gap. A 16-bit table
 * keeps its type, so the new rows are rounded.
 */
export function withRows(
  table: TensorSource,
  ids: readonly number[],
  rowAt: (index: number) => Float32Array,
): TensorSource {
  const [stored, width] = table.shape as readonly [number, number];
  const shape = [ids.reduce((rows, id) => Math.max(rows, id + 1), stored), width];
  /** @param size of a row, in the elements of `into` */
  function patched<T extends Float32Array | Uint8Array>(
    into: T,
    begin: number,
    size: number,
    read: (begin: number, end: number) => T,
    own: (index: number) => T,
  ): T {
    const end = begin + into.length;
    if (begin < stored * size) into.set(read(begin, Math.min(end, stored * size)));
    for (const [index, id] of ids.entries()) {
      const [from, to] = [Math.max(begin, id * size), Math.min(end, (id + 1) * size)];
      if (from < to) into.set(own(index).subarray(from - id * size, to - id * size), from - begin);
    }
    return into;
  }
  const floats = (own: typeof rowAt) => (begin: number, end: number) =>
    patched<Float32Array>(new Float32Array(end - begin), begin, width, (from, to) => table.read(from, to), own);
  const { half } = table;
  if (half === undefined) return { shape, read: floats(rowAt) };
  const [round, widen] =
    half.type === 'BF16' ? [float32ToBfloat16, bfloat16ToFloat32] : [float32ToFloat16, float16ToFloat32];
  const bytesAt = (index: number): Uint8Array => new Uint8Array(round(rowAt(index)).buffer);
  const readBytes = (begin: number, end: number): Uint8Array =>
    patched<Uint8Array>(new Uint8Array(end - begin), begin, 2 * width, (from, to) => half.read(from, to), bytesAt);
  return {
    shape,
    read: floats((index) => widen(round(rowAt(index)))),
    half: { type: half.type, byteLength: 2 * shape[0]! * width, read: readBytes },
  };
}
