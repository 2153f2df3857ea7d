const encoder = new TextEncoder();
const NOT_ASCII = /[^ -~]/;

/** Writes the subset of the Protocol Buffers wire format that ONNX files and TensorBoard's event files need. */
export class ProtobufWriter {
  /** Small fields are collected as plain numbers: a typed array for each would take most of the time. */
  #bytes: number[] = [];
  readonly #chunks: (Uint8Array | readonly number[])[] = [];

  /** Field of wire type 0: a non-negative integer or, as two's complement in 64 bits, a negative one. */
  varint(field: number, value: number | bigint): this {
    this.#varint(8 * field);
    if (typeof value === 'number' && value >= 0) return this.#varint(value);
    let rest = BigInt.asUintN(64, BigInt(value));
    for (; rest > 0x7fn; rest >>= 7n) this.#bytes.push(Number(rest & 0x7fn) | 0x80);
    return this.#varint(Number(rest));
  }

  /** Field of wire type 5: an IEEE 754 single. */
  float(field: number, value: number): this {
    const bytes = new Uint8Array(4);
    new DataView(bytes.buffer).setFloat32(0, value, true);
    return this.#varint(8 * field + 5).#append(bytes);
  }

  /** Field of wire type 1: an IEEE 754 double. */
  double(field: number, value: number): this {
    const bytes = new Uint8Array(8);
    new DataView(bytes.buffer).setFloat64(0, value, true);
    return this.#varint(8 * field + 1).#append(bytes);
  }

  bytes(field: number, value: Uint8Array): this {
    return this.#varint(8 * field + 2)
      .#varint(value.length)
      .#append(value);
  }

  string(field: number, value: string): this {
    if (NOT_ASCII.test(value)) return this.bytes(field, encoder.encode(value));
    // A graph has a hundred thousand names, and the encoder allocates an array for each.
    this.#varint(8 * field + 2).#varint(value.length);
    for (let i = 0; i < value.length; i++) this.#bytes.push(value.charCodeAt(i));
    return this;
  }

  message(field: number, build: (writer: ProtobufWriter) => void): this {
    const nested = new ProtobufWriter();
    build(nested);
    this.#varint(8 * field + 2).#varint(nested.#length());
    for (const chunk of nested.#chunks) this.#append(chunk);
    return this.#append(nested.#bytes);
  }

  finish(): Uint8Array {
    const whole = new Uint8Array(this.#length());
    let offset = 0;
    for (const chunk of [...this.#chunks, this.#bytes]) {
      whole.set(chunk, offset);
      offset += chunk.length;
    }
    return whole;
  }

  #length(): number {
    return this.#chunks.reduce((sum, { length }) => sum + length, this.#bytes.length);
  }

  #varint(value: number): this {
    let rest = value;
    for (; rest > 0x7f; rest = Math.floor(rest / 0x80)) this.#bytes.push((rest % 0x80) | 0x80);
    this.#bytes.push(rest);
    return this;
  }

  #append(chunk: Uint8Array | readonly number[]): this {
    if (chunk.length <= MAX_COPIED_BYTES) for (let i = 0; i < chunk.length; i++) this.#bytes.push(chunk[i]!);
    if (chunk.length > MAX_COPIED_BYTES || this.#bytes.length > MAX_COLLECTED_BYTES) {
      this.#chunks.push(Uint8Array.from(this.#bytes), ...(chunk.length > MAX_COPIED_BYTES ? [chunk] : []));
      this.#bytes = [];
    }
    return this;
  }
}

/** Longer fields, such as weights, are copied only by `finish`. */
const MAX_COPIED_BYTES = 256;
const MAX_COLLECTED_BYTES = 4096;
