import { seededRandom } from '../../util/random.ts';
import { rotate, rotationBlock } from '../tensor/int8.ts';
import { castTo } from './ir/autocast.ts';
import type { Builder, Value } from './ir/ir.ts';
import { hasTokenChunks, isDynamic, sizeOf, sumTo } from './ir/shape.ts';

/**
 * Layers with frozen int8 weights (`tensor/int8.ts`). Both passes use integer kernels, which are about twice as fast as
 * float32. Activations and gradients are rounded with one scale per row, so tokens never affect each other. Gradients
 * pass straight through the rounding.
 */

/** The graph inputs of `Int8Weights`. */
export interface Int8Matrix {
  readonly codes: Value;
  readonly scales: Value;
  /** The mean embedding, subtracted before quantization; only for a token embedding table. */
  readonly mean?: Value;
  /**
   * Whether to multiply the activations' rounding error too, which doubles the cost and leaves only that of W. Adapters
   * then keep their plain form, which DP-SGD can split by example.
   */
  readonly precise: boolean;
}

/** Largest magnitude of a rounded activation. */
const ACTIVATION_LEVELS = 127;
/** Gradients get seven bits: pairs of transposed codes are unbounded, and 128 · (127 + 127) still fits in 16 bits. */
const GRADIENT_LEVELS = 63;
/** Keeps the step of an all-zero row positive. */
const MIN_STEP = 1e-30;

/** x · W for x [rows, in]. A token table's logits are shifted by a constant per row, which softmax ignores. */
export function int8Linear(g: Builder, x: Value, matrix: Int8Matrix): Value {
  const turned = sharedRotation(g, x);
  const rounded = quantizeActivations(g, turned, ACTIVATION_LEVELS);
  let y = product(g, rounded, matrix.codes, matrix.scales);
  if (matrix.precise) {
    const error = g.shared(`error ${x.name}`, () => g.one('Sub', [turned, restored(g, rounded)]));
    y = g.one('Add', [y, product(g, quantizeActivations(g, error, ACTIVATION_LEVELS), matrix.codes, matrix.scales)]);
  }
  return g.withGradient(y, [turned], (dy) => {
    const codes = transposed(g, matrix.codes);
    return [product(g, quantizeActivations(g, g.one('Mul', [dy, matrix.scales]), GRADIENT_LEVELS), codes, g.scalar(1))];
  });
}

/**
 * x · Aᵀ for a trainable A [rank, in] beside an {@link int8Linear} of x. The gradient of A is computed from the rounded
 * x, so that the backward pass keeps one byte per activation instead of four.
 */
export function besideInt8(g: Builder, x: Value, a: Value): Value {
  const [turned, weight] = [sharedRotation(g, x), rotated(g, a)];
  const { codes, steps, zero } = quantizeActivations(g, turned, ACTIVATION_LEVELS);
  return g.withGradient(g.one('Gemm', [turned, weight], { transB: 1 }), [turned, weight], (dy) => {
    const scaled = g.one('Mul', [dy, steps]);
    const offset = g.one('Reshape', [sumTo(g, scaled, [a.shape[0]!])], { shape: [a.shape[0]!, 1] });
    const dWeight = g.one('Gemm', [scaled, castTo(g, codes, 'float32'), offset], { transA: 1, beta: -zero });
    return [g.one('Gemm', [dy, weight]), dWeight];
  });
}

/** Layers that read the same x share its rotation and rounding. */
const sharedRotation = (g: Builder, x: Value): Value => g.shared(`rotated ${x.name}`, () => rotated(g, x));

/** Looks up int64 `tokens` […] in a token table: […, width]. */
export function int8Embedding(g: Builder, table: Int8Matrix, tokens: Value): Value {
  const rows = rotated(g, g.one('Add', [centeredRows(g, table, tokens), table.mean!]));
  return g.one('Reshape', [rows], { shape: [...tokens.shape, rows.shape[1]!] });
}

/**
 * (p − share · onehot(targets)) · Wᵀ: the gradient of cross-entropy with respect to the input of the head W. The table
 * is centered, so the uniform term of label smoothing vanishes.
 *
 * Most probabilities are below one step, yet together they weigh as much as the largest. Rounding them to nearest
 * would drop them, so they are dithered instead; the target's term is looked up exactly.
 *
 * @param p softmax of the logits, [rows, vocabulary]
 * @param sequence the sequence length, so that a token's dither does not depend on its sequence's place in the batch
 */
export function int8HeadGradient(
  g: Builder,
  table: Int8Matrix,
  p: Value,
  targets: Value,
  share: number,
  sequence: number,
): Value {
  const [rows, classes] = p.shape as readonly [number, number];
  const back = transposed(g, table.codes);
  const scaled = g.one('Mul', [p, table.scales]);
  const steps = stepsOf(g, g.one('ReduceMax', [scaled], { axes: [1], keepDims: 1 }), 2 * GRADIENT_LEVELS);
  const period = Math.min(DITHER_ROWS, sequence & -sequence, rows & -rows);
  const levels = g.one('Mul', [scaled, g.one('Reciprocal', [steps])]);
  const folded = g.one('Reshape', [levels], { shape: [rows / period, period * classes] });
  const dithered = g.one('Add', [folded, dither(g, period * classes)]);
  const flat = g.one('Quantize', [dithered, g.scalar(1), bytes(g, 0, [])]);
  const codes = g.one('Reshape', [flat], { shape: p.shape });
  const expected = product(g, { codes, steps, zero: 0 }, back, g.scalar(1));
  return rotated(g, g.one('Sub', [expected, g.one('Mul', [centeredRows(g, table, targets), g.scalar(share)])]));
}

/** Rows with distinct dither. With one, errors repeat in every row and do not average out. */
const DITHER_ROWS = 16;

const dither = (g: Builder, length: number): Value =>
  g.shared(`dither ${length}`, () => {
    const random = seededRandom(1);
    const noise = new Float32Array(length);
    for (let i = 0; i < length; i++) noise[i] = (random.integer(2 ** 16) + 0.5) / 2 ** 16 - 0.5;
    return g.constant(noise, [length]);
  });

/** The rotated and centered rows of a token table: [tokens, width]. */
function centeredRows(g: Builder, { codes, scales }: Int8Matrix, tokens: Value): Value {
  const flat = g.one('Reshape', [tokens], { shape: [sizeOf(tokens.shape)] });
  const columns = castTo(g, g.one('GatherColumns', [codes, flat]), 'float32');
  return g.one('Transpose', [g.one('Mul', [columns, g.one('Gather', [scales, flat])])], { permutation: [1, 0] });
}

/** x · H */
function rotated(g: Builder, x: Value): Value {
  const block = rotationBlock(x.shape[1]!);
  if (block === 1) return x;
  const hadamard = g.shared(`hadamard ${block}`, () => {
    const matrix = Float32Array.from({ length: block * block }, (_, i) => Number(i % (block + 1) === 0));
    rotate(matrix, block);
    return g.constant(matrix, [block, block]);
  });
  const blocks = g.one('Reshape', [x], { shape: [sizeOf(x.shape) / block, block] });
  return g.one('Reshape', [g.one('Gemm', [blocks, hadamard])], { shape: x.shape });
}

/**
 * Call this before building the other operand. ONNX Runtime computes a node's newest input first, so the copy is made
 * just before its use, and not for all layers at once.
 */
const transposed = (g: Builder, codes: Value): Value =>
  g.shared(`transposed ${codes.name}`, () => g.one('Transpose', [codes], { permutation: [1, 0] }));

/** x ≈ (codes − zero) · steps, with steps [rows, 1]. */
interface RoundedRows {
  readonly codes: Value;
  readonly steps: Value;
  readonly zero: number;
}

function quantizeActivations(g: Builder, x: Value, levels: number): RoundedRows {
  const rows = x.shape[0]!;
  const zero = levels + 1;
  const steps = g.shared(`steps ${x.name}`, () => {
    const extreme = (op: string): Value => g.one(op, [x], { axes: [1], keepDims: 1 });
    return stepsOf(g, g.one('Max', [extreme('ReduceMax'), g.one('Neg', [extreme('ReduceMin')])]), levels);
  });
  const codes = g.shared(`codes ${x.name}`, () => {
    // A step per row needs a zero point per row. For the few rows of decoding, dividing is cheaper than computing them.
    if (isDynamic(x.shape) && !hasTokenChunks(x.shape))
      return g.one('Quantize', [g.one('Div', [x, steps]), g.scalar(1), bytes(g, zero, [])]);
    const flat = g.one('Reshape', [steps], { shape: [rows] });
    const zeros = isDynamic(x.shape)
      ? g.shared(`zero points ${zero} [${rows}]`, () =>
          g.one('Quantize', [g.one('Sub', [flat, flat]), g.scalar(1), bytes(g, zero, [])]),
        )
      : bytes(g, zero, [rows]);
    return g.one('Quantize', [x, flat, zeros]);
  });
  return { codes, steps, zero };
}

const stepsOf = (g: Builder, max: Value, levels: number): Value =>
  g.one('Add', [g.one('Mul', [max, g.scalar(1 / levels)]), g.scalar(MIN_STEP)]);

const restored = (g: Builder, { codes, steps, zero }: RoundedRows): Value =>
  g.one('Mul', [g.one('Sub', [castTo(g, codes, 'float32'), g.scalar(zero)]), steps]);

const product = (g: Builder, { codes, steps, zero }: RoundedRows, weights: Value, scales: Value): Value =>
  g.one('Mul', [g.one('IntegerMatMul', [codes, weights, g.scalar(1), scales, bytes(g, zero, [])]), steps]);

const bytes = (g: Builder, value: number, shape: readonly number[]): Value =>
  g.shared(`bytes ${value} [${shape}]`, () => g.constant(new Uint8Array(sizeOf(shape)).fill(value), shape));
