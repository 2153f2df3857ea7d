import { HelioError } from '../../util/errors.ts';
import { type Floats, filledLike, isStored, loadFloats, readInto } from '../../util/floats.ts';
import type { EncodedFragment } from '../protocol/frame.ts';
import type { Sample } from './agreement.ts';
import type { Outputs, StreamedUpdate } from './codecs/codec.ts';
import { addChunk, addDifference, type Codec, differenceTo, squaresOf, type Update } from './codecs/index.ts';
import { encodeNumbers, readNumbers } from './codecs/numbers.ts';
import type { PseudoGradient } from './merge.ts';

/** An encoded fragment, the parameters that the receiver will compute, and the sender's error-feedback state. */
export interface Packed {
  readonly encoded: EncodedFragment;
  readonly arrives: Float32Array;
  readonly residual: Float32Array;
  readonly memory: Float32Array;
}

/** Encodes full parameters in float32. Lossless, and needs no base. */
export const packWhole = (parameters: Floats): EncodedFragment => ({
  form: 'parameters',
  codec: 'f32',
  payload: encodeNumbers('f32', parameters),
});

/** Encodes a fragment as its difference from `base`. Without error feedback, the compression error is discarded. */
export function packUpdate(codec: Codec, update: Update, errorFeedback = true): Packed {
  const { payload, ...rest } = codec.send(update);
  if (!errorFeedback) rest.residual.fill(0);
  return { encoded: { form: 'update', codec: codec.name, payload }, ...rest };
}

/** Like {@link packUpdate}, for arrays that may be on disk. A codec that cannot stream loads them meanwhile. */
export function streamUpdate(codec: Codec, update: StreamedUpdate, into: Outputs): Pick<Packed, 'encoded' | 'memory'> {
  const { payload, memory } =
    codec.stream === undefined
      ? sendLoaded(codec, update, into)
      : { payload: codec.stream(update, into), memory: update.memory };
  return { encoded: { form: 'update', codec: codec.name, payload }, memory };
}

function sendLoaded(codec: Codec, update: StreamedUpdate, into: Outputs) {
  const { parameters, base, residual } = update;
  const isExpendable = (input: Floats, output: Floats | undefined): boolean => isStored(input) || input === output;
  const sent = codec.send({
    ...update,
    parameters: loadFloats(parameters),
    base: loadFloats(base),
    residual: loadFloats(residual),
    inPlace: isExpendable(base, into.arrives) && isExpendable(residual, into.residual),
  });
  if (into.arrives !== sent.arrives) into.arrives?.set(sent.arrives, 0);
  if (into.residual !== sent.residual) into.residual?.set(sent.residual, 0);
  return sent;
}

/**
 * Decodes and validates a received fragment, and returns its parameters, in memory or on disk like `base`.
 *
 * @param codec the codec named in `encoded`, created for this fragment
 * @throws HelioError HELIO-4004 if it is malformed, HELIO-4008 if a value is not finite
 */
export function openFragment<F extends Floats>(encoded: EncodedFragment, codec: Codec, base: F): F {
  return filledLike(base, codec.elements, (parameters) => openInto(encoded, codec, base, parameters));
}

/** Like {@link openFragment}, into an existing array. */
export function openInto(encoded: EncodedFragment, codec: Codec, base: Floats, parameters: Floats): void {
  let buffer = new Float32Array(0);
  eachChunk(encoded, codec, (chunk, offset, whole) => {
    requireFinite(squaresOf(chunk));
    if (whole) return parameters.set(chunk, offset);
    if (buffer.length < chunk.length) buffer = new Float32Array(chunk.length);
    const sum = buffer.subarray(0, chunk.length);
    readInto(base, sum, offset);
    addChunk(sum, chunk, 0, 1);
    parameters.set(sum, offset);
  });
}

/**
 * Validates an island's update and computes its norm. The update stays encoded until it is merged.
 *
 * @param theta global parameters, used if the payload holds full parameters instead of a difference
 * @param sample receives a sample of Δₘ
 * @throws HelioError as {@link openFragment}
 */
export function openContribution(
  encoded: EncodedFragment,
  codec: Codec,
  theta: Float32Array,
  sample?: Sample,
): PseudoGradient {
  let squares = 0;
  eachChunk(encoded, codec, (chunk, offset, whole) => {
    if (whole) differenceTo(theta, chunk, offset);
    // Running statistics (batch norm) have a different scale from parameters, and would dominate the norm.
    if (isStatistic(codec, offset)) return requireFinite(squaresOf(chunk));
    sample?.take(chunk, offset);
    squares += squaresOf(chunk);
  });
  requireFinite(squares);
  return { squares, addTo: (sum, scale) => addContribution(encoded, codec, theta, sum, scale) };
}

/** sum ← sum + scale · Δₘ, for an update that was already validated. @param sample receives a sample of Δₘ */
export function addContribution(
  encoded: Pick<EncodedFragment, 'form' | 'payload'>,
  codec: Codec,
  theta: Float32Array,
  sum: Float32Array,
  scale: number,
  sample?: Sample,
): void {
  eachChunk(encoded, codec, (chunk, offset, whole) => {
    if (!isStatistic(codec, offset)) sample?.take(chunk, offset, whole ? theta : undefined);
    if (whole) addDifference(sum, theta, chunk, offset, scale);
    else addChunk(sum, chunk, offset, scale);
  });
}

function requireFinite(squares: number): void {
  if (Number.isFinite(squares)) return;
  const what = 'A received fragment is not finite (NaN or infinity).';
  throw new HelioError('HELIO-4008', what, 'Training diverged on the sender: lower inner.learningRate.');
}

const isStatistic = ({ statisticsOffset }: Codec, offset: number): boolean =>
  statisticsOffset !== undefined && offset >= statisticsOffset;

/** Decodes chunks that never mix parameters and statistics. `whole` marks a chunk of values, not differences. */
function eachChunk(
  { form, payload }: Pick<EncodedFragment, 'form' | 'payload'>,
  codec: Codec,
  visit: (chunk: Float32Array, offset: number, whole: boolean) => void,
): void {
  if (form !== 'parameters') return codec.read(payload, (chunk, at) => visit(chunk, at, isStatistic(codec, at)));
  readNumbers('f32', codec.elements, payload, (chunk, at) => {
    const cut = (codec.statisticsOffset ?? codec.elements) - at;
    if (cut <= 0 || cut >= chunk.length) return visit(chunk, at, true);
    // The visitor may overwrite the chunk's memory.
    const statistics = chunk.slice(cut);
    visit(chunk.subarray(0, cut), at, true);
    visit(statistics, at + cut, true);
  });
}
