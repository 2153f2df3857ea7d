import { closeSync, openSync, readSync } from 'node:fs';
import { gzipSync } from 'node:zlib';
import { recordOrder, windowStarts } from '../../data/batches.ts';
import { exampleOrder } from '../../data/examples.ts';
import { BYTES_OF, type RowRequest, rowShapeOf, type ShardIndex } from '../../exchange/protocol/delivery.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';

/** The first element and the number of elements of a row. */
type Locator = (row: number) => readonly [from: number, count: number];
type Reader = (atByte: number, bytes: number) => Uint8Array<ArrayBuffer>;

/**
 * Reads consecutive rows of the training order, in the wire format of `protocol/delivery.ts`. Time and memory depend
 * only on the request, not on the size of the data.
 *
 * @param file the arrays of `index`, uncompressed and concatenated
 */
export function readOrderedRows(file: string, index: ShardIndex, job: Job, request: RowRequest): Uint8Array {
  const descriptor = openSync(file, 'r');
  const read: Reader = (atByte, length) => {
    const bytes = new Uint8Array(length);
    for (let at = 0; at < length;) {
      const got = readSync(descriptor, bytes, at, length - at, atByte + at);
      if (got === 0) throw new Error(`${file} was truncated`);
      at += got;
    }
    return bytes;
  };
  try {
    const width = BYTES_OF[rowShapeOf(index, job.context).type];
    const locate = locatorOf(index, job, request.seed, read);
    const places = Array.from({ length: request.count }, (_, i) => locate(request.first + i));
    const lengths = new Uint8Array(Uint32Array.from(places, ([, count]) => count).buffer);
    return gzipSync(Buffer.concat([lengths, ...places.map(([from, count]) => read(from * width, count * width))]));
  } finally {
    closeSync(descriptor);
  }
}

function locatorOf(index: ShardIndex, { context, dpo }: Job, seed: number, read: Reader): Locator {
  const { maxLength } = rowShapeOf(index, context);
  if (index.kind === 'examples') {
    const order = exampleOrder(index.rows.length / maxLength, seed);
    return (row) => [order(row) * maxLength, maxLength];
  }
  const { tokens, documents } = index;
  if (documents === null) {
    const start = windowStarts(tokens.length, context, seed);
    return (row) => [start(row), maxLength];
  }
  const together = dpo === undefined ? 1 : 2;
  const order = recordOrder(Math.floor(documents.length / together), tokens.length, seed);
  return (row) => {
    const place = together * order(Math.floor(row / together)) + (row % together);
    const atByte = tokens.length * BYTES_OF[tokens.type] + place * BYTES_OF.f64;
    const offsets = read(atByte, Math.min(2, documents.length - place) * BYTES_OF.f64);
    const [begin, end = tokens.length] = new Float64Array(offsets.buffer);
    return [begin!, Math.min(maxLength, end - begin!)];
  };
}
