import type { Batch } from '../../data/batches.ts';
import type { Frame } from './frames.ts';

/** Joins batches into one, whose rows Python splits as its memory and ranks require (`builtin/batch.py`). */
export function batchFrame(batches: readonly Batch[]): Frame {
  const [{ input, shape, targets }] = batches as [Batch];
  const parts = (['input', 'targets', 'weights'] as const).map((key) => batches.map((batch) => batch[key]));
  const partBytes = parts.map((arrays) => arrays.reduce((sum, array) => sum + array.byteLength, 0));
  const payload = new Uint8Array(partBytes.reduce((sum, bytes) => sum + bytes, 0));
  let offset = 0;
  for (const { buffer, byteOffset, byteLength } of parts.flat()) {
    payload.set(new Uint8Array(buffer, byteOffset, byteLength), offset);
    offset += byteLength;
  }
  const types = [input, targets].map((array) => (array instanceof Float32Array ? 'float32' : 'int64'));
  const pairs = batches[0]!.pairs && batches.reduce((sum, batch) => sum + batch.pairs!, 0);
  return { header: { batch: { rowShape: shape.slice(1), types, partBytes, pairs } }, payload };
}
