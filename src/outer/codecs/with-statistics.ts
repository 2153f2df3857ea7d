import { type Codec, malformed, notFinite, placesFor } from './codec.ts';
import { encodeNumbers, readNumbers } from './numbers.ts';

/**
 * The codec of a fragment that ends with running statistics: the payload of its parameters, then the statistics' own values in float32.
 *
 * @param inner the codec of the parameters alone
 * @param count number of statistics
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
      const { arrives, residual } = placesFor(update);
      arrives.set(sent.arrives);
      arrives.set(statistics, offset);
      residual.set(sent.residual);
      return { payload, arrives, residual, memory: sent.memory };
    },
    read(payload, visit) {
      const end = payload.length - bytes;
      if (end < 0) throw malformed(`it has ${payload.length} bytes, and its statistics alone take ${bytes}`);
      inner.read(payload.subarray(0, end), visit);
      // A copy, as the statistics need not be aligned.
      readNumbers('f32', count, new Uint8Array(payload.subarray(end)), (chunk, at) => visit(chunk, offset + at));
    },
  };
}
