/**
 * Framing between Node and Python (python/src/heliotrope/frames.py): the byte lengths of the header
 * and the payload as little-endian uint32, a JSON header, then the payload.
 */

export interface Frame {
  readonly header: Readonly<Record<string, unknown>>;
  readonly payload: Uint8Array<ArrayBuffer>;
}

const PREFIX_BYTES = 8;

/** The bytes that precede a frame's payload. */
export function frameHead({ header, payload }: Frame): Uint8Array {
  const json = Buffer.from(JSON.stringify(header));
  const prefix = Buffer.alloc(PREFIX_BYTES);
  prefix.writeUInt32LE(json.length, 0);
  prefix.writeUInt32LE(payload.length, 4);
  return Buffer.concat([prefix, json]);
}

/** Reassembles frames from the chunks of a stream. Each payload has its own buffer, so it can be transferred. */
export class FrameReader {
  /** Limit on a frame's header and payload together. */
  maxBytes: number;
  /** The prefix, then also the header and the payload of the current frame. */
  #parts = [new Uint8Array(PREFIX_BYTES)];
  #part = 0;
  #filled = 0;

  constructor(maxBytes: number) {
    this.maxBytes = maxBytes;
  }

  /** @throws Error if a frame is too long or its header is not JSON */
  *push(chunk: Uint8Array): Generator<Frame> {
    for (let at = 0; ;) {
      const part = this.#parts[this.#part]!;
      const count = Math.min(part.length - this.#filled, chunk.length - at);
      part.set(chunk.subarray(at, at + count), this.#filled);
      at += count;
      this.#filled += count;
      if (this.#filled < part.length) return;
      this.#filled = 0;
      if (this.#part === 0) this.#allocate(new DataView(part.buffer));
      this.#part = (this.#part + 1) % 3;
      if (this.#part > 0) continue;
      const [header, payload] = this.#parts.splice(1);
      yield { header: JSON.parse(new TextDecoder().decode(header)), payload: payload! };
    }
  }

  #allocate(prefix: DataView): void {
    const [header, payload] = [prefix.getUint32(0, true), prefix.getUint32(4, true)];
    if (header + payload > this.maxBytes) throw new Error(`a frame of ${header + payload} bytes is too long`);
    this.#parts.push(new Uint8Array(header), new Uint8Array(payload));
  }
}
