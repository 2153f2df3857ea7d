import { elementsOf } from '../tensor/parameters.ts';
import { LazyArrays, type TensorSource } from '../tensor/tensor-source.ts';
import type { HostBuffers } from '../training/training-engine.ts';
import type { EngineChannel } from './engine-channel.ts';

/** A tensor in one of Python's host buffers, from where Python can copy it to the device by itself. */
export interface BufferedSource extends TensorSource {
  readonly hostBuffer: readonly [buffer: string, offset: number];
}

export const isBuffered = (source: TensorSource): source is BufferedSource => 'hostBuffer' in source;

/**
 * The buffers of python/src/heliotrope/engine/host_buffers.py.
 * @param serialized runs a request between the trainer's other requests
 */
export function hostBuffersOf(
  channel: EngineChannel,
  shapes: ReadonlyMap<string, readonly number[]>,
  serialized: (request: () => Promise<unknown>) => Promise<unknown>,
): HostBuffers {
  const readRequest = (buffer: string, begin: number, end: number) =>
    ({ op: 'read', isBackground: true, firstRank: true, buffer, begin, end }) as const;
  return {
    async capture(buffer, names, isOnlyRead = false) {
      await serialized(() => channel.request({ op: 'capture', firstRank: isOnlyRead, buffer, names }));
    },
    read: async (...range) => new Float32Array((await channel.request(readRequest(...range))).payload.buffer),
    async fill(buffer, length, begin, piece, names) {
      await channel.request(
        { op: 'fill', isBackground: true, buffer, length, begin, names },
        new Uint8Array(piece.buffer),
      );
    },
    async free(buffer) {
      await channel.request({ op: 'free', isBackground: true, buffer });
    },
    arrays(buffer, names) {
      let filled = 0;
      const sources = names.map((name): [string, BufferedSource] => {
        const [shape, offset] = [shapes.get(name)!, filled];
        filled += elementsOf({ shape });
        const read = (begin: number, end: number): Float32Array =>
          new Float32Array(channel.requestSync(readRequest(buffer, offset + begin, offset + end)).payload.buffer);
        return [name, { shape, read, hostBuffer: [buffer, offset] }];
      });
      return new LazyArrays(new Map(sources));
    },
  };
}
