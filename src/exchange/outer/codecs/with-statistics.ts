import { type Codec, malformed, notFinite, outputArraysFor } from './codec.ts';
import { encodeNumbers, readNumbers } from './numbers.ts';

/**
 * Wraps a codec for a fragment that ends with running statistics. The payload holds the encoded parameters, then the
 * statistics as float32 values.
 *
 * @param inner codec for the parameters
 * @param count number of statistics elements
 */
export function withStatisticsCodec(inner: Codec, count: number): Codec {
  const offset = inner.elements;
  const bytes = 4 * count;
  return {
    name: inner.name,
    elements: offset + count,
    statisticsOffset: offset,
    leastBytes: inner.leastBytes + bytes,
    mostBytes: inner.mostBytes + bytes,
    memoryElements: inner.memoryElements,
    send(update) {
      const statistics = update.parameters.subarray(offset);
      if (!statistics.every(Number.isFinite)) throw notFinite();
      const sent = inner.send({
        ...update,
        parameters: update.parameters.subarray(0, offset),
        base: update.base.subarray(0, offset),
        residual: update.residual.subarray(0, offset),
      });
      const payload = new Uint8Array(sent.payload.length + bytes);
      payload.set(sent.payload);
      payload.set(encodeNumbers('f32', statistics), sent.payload.length);
      const { arrives, residual } = outputArraysFor(update);
      arrives.set(sent.arrives);
      arrives.set(statistics, offset);
      residual.set(sent.residual);
      return { payload, arrives, residual, memory: sent.memory };
    },
    read(payload, visit) {
      const end = payload.length - bytes;
      if (end < 0) throw malformed(`it has ${payload.length} bytes, but its statistics alone need ${bytes}`);
      inner.read(payload.subarray(0, end), visit);
      // Copy, because the statistics may be unaligned.
      readNumbers('f32', count, new Uint8Array(payload.subarray(end)), (chunk, at) => visit(chunk, offset + at));
    },
  };
}
