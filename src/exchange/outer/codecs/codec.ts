import { HelioError } from '../../../util/errors.ts';
import type { Floats } from '../../../util/floats.ts';
import type { CodecName } from '../../protocol/codec-names.ts';

/**
 * The wire encoding of one fragment's float32 values. docs/reference/protocol.md specifies every codec bit for bit, with test
 * vectors. Payloads are processed in chunks, so extra memory is limited to one chunk.
 */
export interface Codec {
  readonly name: CodecName;
  /** Number of elements in the fragment. */
  readonly elements: number;
  /** Index from which a payload holds running statistics as values, not differences. Absent if there are none. */
  readonly statisticsOffset?: number;
  /** Minimum and maximum payload size; equal for most codecs. */
  readonly leastBytes: number;
  readonly mostBytes: number;
  /** Size of the codec state that a sender keeps between payloads, not counting the residual. */
  readonly memoryElements: number;
  /**
   * Encodes sign · (parameters − base) + residual.
   *
   * @throws HelioError HELIO-2002 if a value is not finite
   */
  send(update: Update): EncodedUpdate;
  /** Like `send`, one chunk at a time, for arrays that may be on disk. Absent if the codec needs whole arrays. */
  stream?(update: StreamedUpdate, into: Outputs): EncodedUpdate['payload'];
  /**
   * Decodes a payload in order, one chunk at a time. A chunk is valid only until `visit` returns.
   *
   * @throws HelioError HELIO-4004 if the payload is malformed
   */
  read(payload: Uint8Array, visit: Visitor): void;
}

export type Visitor = (chunk: Float32Array, offset: number) => void;

/** Input of an encoder, as flat arrays: the current parameters, the receiver's copy (`base`), and the residual. */
export interface Update {
  readonly parameters: Float32Array;
  readonly base: Float32Array;
  /** Earlier compression error, for error feedback (Seide et al. 2014; Karimireddy et al., arXiv 1901.09847). */
  readonly residual: Float32Array;
  /** −1 for a pseudo-gradient base − parameters, 1 for an update parameters − base. */
  readonly sign: 1 | -1;
  /** Codec state from the previous payload: {@link Codec.memoryElements} values, initially zero. */
  readonly memory: Float32Array;
  /** Overwrite `base` and `residual` with the results, which avoids allocating two large arrays per update. */
  readonly inPlace?: boolean;
}

export type StreamedUpdate = Pick<Update, 'sign' | 'memory'> &
  Readonly<Record<'parameters' | 'base' | 'residual', Floats>>;

/** Where to write the arrays of {@link EncodedUpdate} that are needed. They may be the update's `base` and `residual`. */
export interface Outputs {
  readonly arrives?: Floats | undefined;
  readonly residual?: Floats | undefined;
}

export interface EncodedUpdate {
  readonly payload: Uint8Array<ArrayBuffer>;
  /** The parameters that the receiver reconstructs (base + sign · decoded payload), bit for bit. */
  readonly arrives: Float32Array;
  readonly residual: Float32Array;
  readonly memory: Float32Array;
}

/** Number of values that share one quantization scale. */
export const BLOCK = 256;

export const wholeBlocks = (elements: number): number => BLOCK * Math.ceil(elements / BLOCK);

export const notFinite = (): HelioError =>
  new HelioError(
    'HELIO-2002',
    'An update is not finite (NaN or infinity).',
    'Training diverged: lower inner.learningRate.',
  );

export const malformed = (detail: string): HelioError =>
  new HelioError(
    'HELIO-4004',
    `A fragment cannot be decoded: ${detail}.`,
    'Both sides must run the same version and the same run.',
  );

/** sign · (parameters − base) + residual. */
export function valuesToEncode({ parameters, base, residual, sign }: Update): Float32Array {
  const wanted = new Float32Array(parameters.length);
  // Rounded after each operation, as the kernels do.
  for (let i = 0; i < wanted.length; i++)
    wanted[i] = Math.fround(sign * Math.fround(parameters[i]! - base[i]!)) + residual[i]!;
  return wanted;
}

/** Output arrays for the receiver's parameters and the new residual. */
export function outputArraysFor({
  base,
  residual,
  inPlace = false,
}: Update): Pick<EncodedUpdate, 'arrives' | 'residual'> {
  if (inPlace) return { arrives: base, residual };
  return { arrives: new Float32Array(base.length), residual: new Float32Array(base.length) };
}

/** Builds the result of `send` from the values to encode (`wanted`) and their decoded approximation. */
export function finishSend(
  update: Update,
  wanted: Float32Array,
  decoded: Float32Array,
  payload: Uint8Array<ArrayBuffer>,
  memory: Float32Array,
): EncodedUpdate {
  const { base, sign } = update;
  const { arrives, residual } = outputArraysFor(update);
  for (let i = 0; i < wanted.length; i++) {
    residual[i] = wanted[i]! - decoded[i]!;
    arrives[i] = base[i]! + sign * decoded[i]!;
  }
  return { payload, arrives, residual, memory };
}

/** Decodes a whole payload. */
export function decodeAll(codec: Codec, payload: Uint8Array): Float32Array<ArrayBuffer> {
  const all = new Float32Array(codec.elements);
  codec.read(payload, (chunk, offset) => all.set(chunk, offset));
  return all;
}
