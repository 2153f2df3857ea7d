import { BlockShifts, type ColumnShift } from './column-shift.ts';
import { type Int8Matrix, int8HeadGradient, int8Linear } from './int8.ts';
import { castTo } from './ir/autocast.ts';
import { after, head, sumAll } from './ir/functions.ts';
import type { Builder, Value } from './ir/ir.ts';
import { blocksOf, graphError, wholeNumbers } from './ir/shape.ts';
import { oneHot } from './operators/indexing.ts';

/** Logits per block of rows: 128 MiB. The loss and its gradient need about three times that. */
const LOGITS_AT_ONCE = 2 ** 25;
/** Block sizes are a multiple of this, so that kernels partition the work as they would without blocks. */
const ROWS = 128;

export const rowsAtOnce = (classes: number, logits = LOGITS_AT_ONCE): number =>
  Math.max(ROWS, Math.floor(logits / classes / ROWS) * ROWS);

/**
 * Summed cross-entropy in nats, Σ wᵢ (lse(zᵢ) − z_{i,tᵢ}), with a numerically stable log-sum-exp.
 *
 * @param logits [rows, classes]
 * @param targets int64 [rows] of class indices
 * @param weights [rows, 1]; 0 ignores a row
 * @param smoothing label smoothing ε (Szegedy et al., arXiv 1512.00567, section 7)
 */
export function crossEntropySum(g: Builder, logits: Value, targets: Value, weights: Value, smoothing = 0): Value {
  const part = crossEntropy(g, logits, targets, weights, smoothing);
  return g.withGradient(part.sum, [logits], (dSum) => [
    gradientOf(g, part, g.one('Mul', [weights, dSum]), smoothing).dLogits,
  ]);
}

export interface BlockOptions {
  readonly block: number;
  readonly smoothing?: number;
  readonly dSum?: Value | undefined;
  readonly trained?: boolean;
  /** Added to the logits. */
  readonly shift?: ColumnShift | undefined;
}

/**
 * {@link crossEntropySum} of the logits x · Wᵀ, computed in blocks of rows so that the full logits are never in memory.
 * Each block's gradients are therefore computed in the forward pass.
 *
 * @param x [rows, width]
 * @param weight [classes, width]
 * @param options.dSum the upstream gradient of this loss; required for training
 * @param options.trained whether to compute the gradient of W
 */
export function headCrossEntropySum(
  g: Builder,
  [x, weight]: readonly [Value, Value],
  targets: Value,
  weights: Value,
  { block, smoothing = 0, dSum, trained = true, shift }: BlockOptions,
): Value {
  const sizes = blocksOf(x.shape[0]!, block);
  const [xs, ts, ws] = [x, targets, weights].map((all) => g.many('Split', [all], { axis: 0, sizes }));
  const shifts = new BlockShifts(g, shift, sizes);
  let sum: Value | undefined;
  let dWeight: Value | undefined;
  const dxs: Value[] = [];
  for (const [i, rows] of xs!.entries()) {
    const logits = head(g, after(g, rows, sum === undefined ? [] : [sum]), weight);
    const part = crossEntropy(g, shifts.apply(i, logits), ts![i]!, ws![i]!, smoothing);
    let own = shifts.keep(part.p, part.sum);
    if (dSum !== undefined) {
      // Make this node depend on the block's loss, so that the loss runs first and the logits' memory can be reused.
      const dScaled = after(g, g.one('Mul', [ws![i]!, dSum]), [own]);
      const { spread, dLogits } = gradientOf(g, part, dScaled, smoothing);
      if (trained) dWeight = addProduct(g, dWeight, dLogits, rows);
      const dx = after(g, g.one('Gemm', [dLogits, weight]), dWeight === undefined ? [] : [dWeight]);
      dxs.push(dx);
      own = keepAllocated(g, own, spread, part.targets, dx);
    }
    sum = sum === undefined ? own : g.one('Add', [sum, own]);
  }
  const total = g.withGradient(sum!, [x, weight], (given) => {
    if (given !== dSum) throw graphError('headCrossEntropySum', 'the upstream gradient differs from options.dSum');
    return [g.one('Concat', dxs, { axis: 0 }), dWeight];
  });
  return shifts.differentiated(total, targets, weights, smoothing, weight.shape[0]);
}

/** From this many classes on, passes over the logits take enough time and memory to avoid two of them. */
export const LARGE_VOCABULARY = 2 ** 15;

/**
 * {@link headCrossEntropySum} without label smoothing, for a large vocabulary. The logits' gradient w (p − onehot) is
 * never formed: the products use p itself, and the targets' terms are a lookup and a scatter of rows.
 */
export function largeCrossEntropySum(
  g: Builder,
  [x, weight]: readonly [Value, Value],
  targets: Value,
  weights: Value,
  { block, dSum, trained = true, shift }: Omit<BlockOptions, 'smoothing'> & { readonly dSum: Value },
): Value {
  const sizes = blocksOf(x.shape[0]!, block);
  const [xs, ts, ws] = [x, targets, weights].map((all) => g.many('Split', [all], { axis: 0, sizes }));
  const shifts = new BlockShifts(g, shift, sizes);
  let sum: Value | undefined;
  let dWeight: Value | undefined;
  const expected: Value[] = [];
  for (const [i, rows] of xs!.entries()) {
    const logits = head(g, after(g, rows, sum === undefined ? [] : [sum]), weight);
    const { p, sum: loss } = crossEntropy(g, shifts.apply(i, logits), ts![i]!, ws![i]!, 0);
    const own = shifts.keep(p, loss);
    // Depend on the block's loss, so that the logits are freed before the gradient of W is allocated.
    const scale = after(g, g.one('Mul', [ws![i]!, dSum]), [own]);
    if (trained) dWeight = addProduct(g, dWeight, p, g.one('Mul', [rows, scale]));
    expected.push(g.one('Gemm', [p, weight]));
    const done = after(g, own, dWeight === undefined ? [expected[i]!] : [expected[i]!, dWeight]);
    sum = sum === undefined ? done : g.one('Add', [sum, done]);
  }
  const total = g.withGradient(g.one('Reshape', [sum!], { shape: [] }), [x, weight], (given) => {
    if (given !== dSum) throw graphError('largeCrossEntropySum', 'the upstream gradient differs from options.dSum');
    const scale = g.one('Mul', [weights, dSum]);
    const apart = g.one('Sub', [g.one('Concat', expected, { axis: 0 }), g.one('Gather', [weight, targets])]);
    const dx = after(g, g.one('Mul', [apart, scale]), [sum!]);
    if (dWeight === undefined) return [dx];
    const places = g.one('Reshape', [targets], { shape: [x.shape[0]!, 1] });
    return [dx, g.one('AddRows', [dWeight, places, g.one('Mul', [x, g.one('Neg', [scale])])])];
  });
  return shifts.differentiated(total, targets, weights);
}

/**
 * {@link headCrossEntropySum} for a frozen int8 head.
 *
 * @param options.sequence the sequence length
 */
export function int8CrossEntropySum(
  g: Builder,
  [x, table]: readonly [Value, Int8Matrix],
  targets: Value,
  weights: Value,
  { block, smoothing = 0, dSum, sequence, shift }: Omit<BlockOptions, 'trained'> & { readonly sequence: number },
): Value {
  const sizes = blocksOf(x.shape[0]!, block);
  const [xs, ts, ws] = [x, targets, weights].map((all) => g.many('Split', [all], { axis: 0, sizes }));
  const shifts = new BlockShifts(g, shift, sizes);
  let sum: Value | undefined;
  const dxs: Value[] = [];
  for (const [i, rows] of xs!.entries()) {
    const logits = int8Linear(g, after(g, rows, sum === undefined ? [] : [sum]), table);
    const part = crossEntropy(g, shifts.apply(i, logits), ts![i]!, ws![i]!, smoothing);
    let own = shifts.keep(part.p, part.sum);
    if (dSum !== undefined) {
      const dx = int8HeadGradient(g, table, part.p, ts![i]!, 1 - smoothing, sequence);
      dxs.push(g.one('Mul', [dx, g.one('Mul', [ws![i]!, dSum])]));
      own = g.one('Add', [after(g, g.scalar(0), [dxs.at(-1)!]), own]);
    }
    sum = sum === undefined ? own : g.one('Add', [sum, own]);
  }
  const total = g.withGradient(g.one('Reshape', [sum!], { shape: [] }), [x], (given) => {
    if (given !== dSum) throw graphError('int8CrossEntropySum', 'the upstream gradient differs from options.dSum');
    return [g.one('Concat', dxs, { axis: 0 })];
  });
  return shifts.differentiated(total, targets, weights, smoothing, table.scales.shape[0]);
}

/** sum + aᵀ · b. A half-precision product is accumulated in float32. */
function addProduct(g: Builder, sum: Value | undefined, a: Value, b: Value): Value {
  const inHalf = g.one('Gemm', [a, b], { transA: 1 });
  if (sum === undefined) return castTo(g, inHalf, 'float32');
  if (inHalf.dtype !== 'float32') return g.one('Add', [sum, castTo(g, inHalf, 'float32')]);
  return g.one('Gemm', [a, b, sum], { transA: 1 });
}

interface CrossEntropy {
  readonly sum: Value;
  /** softmax(logits) */
  readonly p: Value;
  /** int64 [rows, 1] */
  readonly targets: Value;
}

function crossEntropy(g: Builder, logits: Value, targets: Value, weights: Value, smoothing: number): CrossEntropy {
  const [rows, classes] = logits.shape as readonly [number, number];
  const z = castTo(g, logits, 'float32');
  const column = g.one('Reshape', [targets], { shape: [rows, 1] });
  const p = g.one('Softmax', [z]);
  const highest = (x: Value): Value => g.one('ReduceMax', [x], { axes: [1], keepDims: 1 });
  // The largest probability is 1 / Σ exp(z − max z). Its logarithm gives the log-sum-exp without underflow.
  const logSumExp = g.one('Sub', [highest(z), g.one('Log', [highest(p)])]);
  const atTarget = g.one('GatherElements', [z, column]);
  const sumOfRow = g.one('ReduceSum', [z], { axes: [1], keepDims: 1 });
  const wanted =
    smoothing === 0
      ? atTarget
      : g.one('Add', [
          g.one('Mul', [atTarget, g.scalar(1 - smoothing)]),
          g.one('Mul', [sumOfRow, g.scalar(smoothing / classes)]),
        ]);
  const sum = sumAll(g, g.one('Mul', [g.one('Sub', [logSumExp, wanted]), weights]));
  return { sum, p, targets: column };
}

/** dLogits = w (softmax(z) − targets); `spread` = w (softmax(z) − smoothing/classes). */
function gradientOf(g: Builder, { p, targets }: CrossEntropy, weight: Value, smoothing: number) {
  const [rows, classes] = p.shape as readonly [number, number];
  const even = g.one('Mul', [p, weight]);
  const spread = smoothing === 0 ? even : g.one('Sub', [even, g.one('Mul', [weight, g.scalar(smoothing / classes)])]);
  const atTarget = g.one('Mul', [weight, g.scalar(smoothing - 1)]);
  // The scatter needs the row numbers, which are a constant only for a known number of rows.
  if (rows < 0)
    return { spread, dLogits: g.one('Add', [spread, g.one('Mul', [oneHot(g, targets, classes), atTarget])]) };
  const share = g.one('Reshape', [atTarget], { shape: [rows] });
  const rowNumbers = g.shared(`rows ${rows}`, () => g.constant(wholeNumbers(rows), [rows, 1]));
  const places = g.one('Concat', [rowNumbers, targets], { axis: 1 });
  return { spread, dLogits: g.one('AddElements', [spread, places, share]) };
}

/**
 * Returns `sum` with a no-op read of `large` after `last`, which keeps `large` allocated until then. Otherwise the
 * block's long-lived gradients would fragment that memory, and the next block's logits could not reuse it.
 */
function keepAllocated(g: Builder, sum: Value, large: Value, targets: Value, last: Value): Value {
  // Cast the targets through float32, which represents class indices exactly up to 2²⁴.
  const late = castTo(g, after(g, castTo(g, targets, 'float32'), [last]), 'int64');
  const read = sumAll(g, g.one('GatherElements', [large, late]));
  return g.one('Add', [sum, g.one('Mul', [read, g.scalar(0)])]);
}
