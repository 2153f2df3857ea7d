import { castTo } from './autocast.ts';
import type { Builder, Value } from './ir.ts';
import { blocksOf, sizeOf, sumTo } from './shape.ts';

/** Functions composed from the operators, like `torch.nn.functional`. x is [rows, width], one row per token. */

/** x · W (+ b) with W [in, out] and b [out]. */
export function linear(g: Builder, x: Value, weight: Value, bias?: Value): Value {
  return g.one('Gemm', bias === undefined ? [x, weight] : [x, weight, bias]);
}

/** x · Wᵀ (+ b) with W [out, in], the layout of PyTorch's Linear. */
export function linearTransposed(g: Builder, x: Value, weight: Value, bias?: Value): Value {
  return g.one('Gemm', bias === undefined ? [x, weight] : [x, weight, bias], { transB: 1 });
}

/** The head of a language model, x · Wᵀ with W [vocabulary, width]. */
export const head = (g: Builder, x: Value, weight: Value): Value => g.one('Head', [x, weight]);

/**
 * Returns `value` with a data dependency on `others`, to force the execution order. It adds 0 times their first
 * element, which changes nothing unless that is non-finite; such a step is skipped anyway.
 */
export function after(g: Builder, value: Value, others: readonly Value[]): Value {
  return others.reduce((waiting, other) => {
    const flat = g.one('Reshape', [other], { shape: [sizeOf(other.shape)] });
    const first = g.one('Slice', [flat], { axes: [0], starts: [0], ends: [1] });
    return g.one('Add', [waiting, g.one('Mul', [first, g.scalar(0)])]);
  }, value);
}

export function layerNorm(g: Builder, x: Value, scale: Value, bias: Value, epsilon: number): Value {
  return g.many('LayerNormalization', [x, scale, bias], { epsilon })[0]!;
}

/** x / √(mean(x²) + ε) · scale over the last axis (Zhang and Sennrich, arXiv 1910.07467). x is [rows, width]. */
export function rmsNorm(g: Builder, given: Value, scale: Value, epsilon: number): Value {
  const x = castTo(g, given, 'float32');
  const [y, inverse] = g.many('RmsNorm', [x, scale], { epsilon }) as readonly [Value, Value];
  return g.withGradient(y, [given, scale], (dy) => {
    const share = g.one('Mul', [scale, g.scalar(1 / x.shape[1]!)]);
    const [dx, weighted] = g.rowwise([x, inverse, dy], () => {
      // dx = (u − x̂ · mean(u · x̂)) / rms with u = dy · scale.
      const normalized = g.one('Mul', [x, inverse]);
      const product = g.one('Mul', [dy, normalized]);
      const projection = g.one('ReduceSum', [g.one('Mul', [product, share])], { axes: [1], keepDims: 1 });
      const across = g.one('Sub', [g.one('Mul', [dy, scale]), g.one('Mul', [normalized, projection])]);
      return [g.one('Mul', [across, inverse]), product] as const;
    });
    return [dx, sumTo(g, weighted, scale.shape)];
  });
}

/** SwiGLU's gate, silu(a) · b (Shazeer, arXiv 2002.05202). Only a and b are saved for the backward pass. */
export function swiglu(g: Builder, a: Value, b: Value): Value {
  const y = g.rowwise([a, b], () => g.one('Mul', [g.one('Mul', [a, g.one('Sigmoid', [a])]), b]));
  return g.withGradient(y, [a, b], (dy) =>
    g.rowwise([a, b, dy], () => {
      // Reshaping copies nothing, but stops common-subexpression elimination from keeping the first sigmoid.
      const flat = g.one('Sigmoid', [g.one('Reshape', [a], { shape: [sizeOf(a.shape)] })]);
      const sigmoid = g.one('Reshape', [flat], { shape: a.shape });
      const gated = g.one('Mul', [dy, sigmoid]);
      const db = g.one('Mul', [gated, a]);
      return [g.one('Mul', [b, g.one('Add', [gated, g.one('Mul', [db, g.one('Sub', [g.scalar(1), sigmoid])])])]), db];
    }),
  );
}

/**
 * Rotary position embedding (RoPE) in the half-split layout of Hugging Face's Llama (Su et al., arXiv 2104.09864). Each
 * pair (xᵢ, x_{i+w/2}) is rotated by its position's angle; the gradient is the inverse rotation.
 *
 * @param x [batch, sequence, heads, width]
 * @param cos, sin [sequence, 1, width / 2]
 */
export function rotary(g: Builder, x: Value, cos: Value, sin: Value): Value {
  const [batch, sequence, heads, width] = x.shape as readonly [number, number, number, number];
  const [cosines, sines] = [cos, sin].map((table) => g.one('Reshape', [table], { shape: [sequence, width / 2] }));
  const firstRow = g.shared('first row', () => g.constant(BigInt64Array.of(0n), [1]));
  const rotate = (v: Value, by: Value): Value => {
    const rows = g.one('Reshape', [v], { shape: [batch, sequence, heads * width] });
    return g.one('Reshape', [g.one('Rotary', [rows, firstRow, cosines!, by])], { shape: x.shape });
  };
  return g.withGradient(rotate(x, sines!), [x], (dy) => [rotate(dy, g.one('Neg', [sines!]))]);
}

/** Group normalization (Wu and He, arXiv 1803.08494) of images [N, C, H, W]; scale and bias are [C]. */
export function groupNorm(g: Builder, x: Value, scale: Value, bias: Value, groups: number, epsilon: number): Value {
  const [batch, channels, height, width] = x.shape as readonly [number, number, number, number];
  const size = (channels / groups) * height * width;
  const rows = g.one('Reshape', [x], { shape: [batch * groups, size] });
  const plain = (value: number): Value =>
    g.shared(`${size} times ${value}`, () => g.constant(new Float32Array(size).fill(value), [size]));
  const normalized = g.one('Reshape', [layerNorm(g, rows, plain(1), plain(0), epsilon)], { shape: x.shape });
  const byChannel = (v: Value): Value => g.one('Reshape', [v], { shape: [channels, 1, 1] });
  return g.one('Add', [g.one('Mul', [normalized, byChannel(scale)]), byChannel(bias)]);
}

/** 2 × 2 max pooling: [N, C, H, W] → [N, C, H/2, W/2], H and W even. Tied maxima each get the full gradient. */
export function maxPool2(g: Builder, x: Value): Value {
  const [batch, channels, height, width] = x.shape as readonly [number, number, number, number];
  const squares = g.one('Reshape', [x], { shape: [batch * channels, height / 2, 2, width / 2, 2] });
  const flat = g.one('ReduceMax', [squares], { axes: [2, 4], keepDims: 0 });
  const pooled = g.one('Reshape', [flat], { shape: [batch, channels, height / 2, width / 2] });
  return g.withGradient(pooled, [x], (dPooled) => {
    const chosen = castTo(g, g.one('Equal', [x, upsample2(g, pooled)]), 'float32');
    return [g.one('Mul', [chosen, upsample2(g, dPooled)])];
  });
}

/** Nearest-neighbor upsampling by 2. Concatenation is several times faster than a broadcast along the inner axes. */
function upsample2(g: Builder, x: Value): Value {
  const [batch, channels, height, width] = x.shape as readonly [number, number, number, number];
  const twice = (v: Value, length: number): Value => {
    const rows = g.one('Reshape', [v], { shape: [sizeOf(v.shape) / length, length] });
    return g.one('Concat', [rows, rows], { axis: 1 });
  };
  return g.one('Reshape', [twice(twice(x, 1), 2 * width)], { shape: [batch, channels, 2 * height, 2 * width] });
}

/** Mean over each image: [N, C, H, W] → [N, C]. */
export function globalAveragePool(g: Builder, x: Value): Value {
  const [, , height, width] = x.shape as readonly [number, number, number, number];
  return g.one('Mul', [g.one('ReduceSum', [x], { axes: [2, 3], keepDims: 0 }), g.scalar(1 / (height * width))]);
}

/** The largest prime below 2¹², so that float32 holds the product of two residues exactly. */
export const DROPOUT_PRIME = 4093;

/**
 * Dropout (Srivastava et al. 2014) with a mask derived from two vectors of random residues. An element is kept if (u² +
 * columns) mod m < (1 − rate) m, where u = rows · columns mod m. All values are integers below 2²⁴, so every machine
 * computes the same mask.
 *
 * @param x [rows, width]
 * @param rows [rows, 1], integers from 0 to m − 1
 * @param columns [1, width], likewise
 */
export function dropout(g: Builder, x: Value, rate: number, rows: Value, columns: Value): Value {
  const m = g.scalar(DROPOUT_PRIME);
  // x − m ⌊(x + ½) / m⌋ is exact: rounding cannot move (x + ½) / m across an integer.
  const modulo = (v: Value): Value =>
    g.one('Sub', [v, g.one('Mul', [g.one('Floor', [g.one('Div', [g.one('Add', [v, g.scalar(0.5)]), m])]), m])]);
  const u = modulo(g.one('Mul', [rows, columns]));
  const residue = modulo(g.one('Add', [g.one('Mul', [u, u]), columns]));
  const kept = castTo(g, g.one('Less', [residue, g.scalar(Math.round((1 - rate) * DROPOUT_PRIME))]), 'float32');
  const mask = g.one('Mul', [kept, g.scalar(1 / (1 - rate))]);
  return g.withGradient(g.one('Mul', [x, mask]), [x], (dy) => [g.one('Mul', [dy, mask])]);
}

/**
 * The tanh approximation of GELU that GPT-2 uses (Hendrycks and Gimpel, arXiv 1606.08415, section 2). It equals x ·
 * σ(z) with z = k (x + 0.044715 x³) = x · r and k = 2√(2/π), so its derivative is σ + y (1 − σ) (3r − 2k). Only x and y
 * are saved for the backward pass.
 */
export function gelu(g: Builder, x: Value): Value {
  const y = g.one('Gelu', [x]);
  return g.withGradient(y, [x], (dy) =>
    g.rowwise([x, y, dy], () => {
      const k = 2 * Math.sqrt(2 / Math.PI);
      const r = g.one('Add', [g.one('Mul', [g.one('Mul', [x, x]), g.scalar(k * 0.044715)]), g.scalar(k)]);
      const sigmoid = g.one('Sigmoid', [g.one('Mul', [x, r])]);
      const slope = g.one('Sub', [g.one('Mul', [r, g.scalar(3)]), g.scalar(2 * k)]);
      const bend = g.one('Mul', [g.one('Sub', [y, g.one('Mul', [y, sigmoid])]), slope]);
      return [g.one('Mul', [dy, g.one('Add', [sigmoid, bend])])];
    }),
  );
}

/** Exact GELU, x · Φ(x) with the standard normal CDF Φ (arXiv 1606.08415, section 2). */
export function exactGelu(g: Builder, x: Value): Value {
  const error = g.one('Erf', [g.one('Mul', [x, g.scalar(Math.SQRT1_2)])]);
  return g.one('Mul', [x, g.one('Add', [g.one('Mul', [error, g.scalar(0.5)]), g.scalar(0.5)])]);
}

/** Queries per attention block. Keys that are masked for the whole block are skipped. */
const ATTENTION_BLOCK = 128;

/**
 * Causal attention softmax(q · k + mask) · vᵀ. Each block of queries attends only to the keys up to its own end, so
 * most of the masked half is never computed.
 *
 * Keys and values are stored transposed. The backward pass then transposes only the small operand of each product,
 * which is about 25% faster than transposing the scores.
 *
 * With grouped-query attention, the queries that share a key head are consecutive rows, so keys are never repeated.
 *
 * @param q scaled, [batch, key heads, sequence · group, head width]
 * @param k, v [batch, key heads, head width, sequence]
 * @param positions per block; the last may be shorter
 * @param given an additive mask [sequence, sequence] that hides more than the future keys
 * @returns the same shape as q
 */
export function attention(g: Builder, q: Value, k: Value, v: Value, positions?: number, given?: Value): Value {
  const sequence = k.shape[3]!;
  const group = q.shape[2]! / sequence;
  // A group fills the products' rows, so a short sequence can use smaller blocks and skip more masked keys.
  const block = positions ?? (group > 1 && sequence <= 4 * ATTENTION_BLOCK ? ATTENTION_BLOCK / 2 : ATTENTION_BLOCK);
  const sizes = blocksOf(sequence, block);
  const mask = (queries: number, keys: number): Value =>
    given === undefined
      ? causalMask(g, queries, keys, block, sequence)
      : g.one('Slice', [given], { axes: [0, 1], starts: [keys - queries, 0], ends: [keys, keys] });
  const ends = sizes.map((size, i) => i * block + size);
  const masks = sizes.map((size, i) => mask(size, ends[i]!));
  // With the heads on the first axis, a tile can be a single head.
  const byHead = (x: Value): Value =>
    g.one('Reshape', [x], { shape: [x.shape[0]! * x.shape[1]!, ...x.shape.slice(2)] });
  const [queries, keys, values] = [byHead(q), byHead(k), byHead(v)];
  const output = attentionOfHeads(g, queries, keys, values, masks);
  return g.one('Reshape', [output], { shape: q.shape });
}

/**
 * The backward pass uses Σ dP · P = Σ dO · O per row (FlashAttention, Dao et al., arXiv 2205.14135, section 3.1), a sum
 * over the head width instead of the sequence.
 *
 * @param q [heads, sequence · group, head width]
 * @param k, v [heads, head width, sequence]
 * @param masks [queries, keys] of each block
 */
function attentionOfHeads(g: Builder, q: Value, k: Value, v: Value, masks: readonly Value[]): Value {
  const sequence = k.shape[2]!;
  const sizes = masks.map(({ shape }) => (shape[0]! * q.shape[1]!) / sequence);
  const split = (x: Value): readonly Value[] => (sizes.length === 1 ? [x] : g.many('Split', [x], { axis: 1, sizes }));
  const joined = (xs: readonly Value[]): Value => (xs.length === 1 ? xs[0]! : g.one('Concat', xs, { axis: 1 }));
  const seen = (x: Value, block: number): Value => {
    const end = masks[block]!.shape[1]!;
    return end === sequence ? x : g.one('Slice', [x], { axes: [2], starts: [0], ends: [end] });
  };
  const sum = (terms: readonly Value[]): Value =>
    terms.reduce((before, term) => {
      const end = [0, 0, term.shape[2]! - before.shape[2]!];
      return g.one('Add', [g.one('Pad', [before], { begin: [0, 0, 0], end }), term]);
    });
  const [weights, output] = g.rowwise([q, k, v], () => {
    const scores = split(q).map((query, i) => masked(g, g.one('MatMul', [query, seen(k, i)]), masks[i]!));
    const ps = scores.map((each) => g.one('Softmax', [each]));
    return [ps, joined(ps.map((p, i) => g.one('MatMul', [p, seen(v, i)], { transB: 1 })))] as const;
  });
  return g.withGradient(output, [q, k, v], (dOutput) =>
    g.rowwise([q, k, v, output, dOutput, ...weights], () => {
      const rowSums = split(g.one('ReduceSum', [g.one('Mul', [dOutput, output])], { axes: [2], keepDims: 1 }));
      const [queries, dys] = [split(q), split(dOutput)];
      const dScores = weights.map((p, i) =>
        g.one('Mul', [p, g.one('Sub', [g.one('MatMul', [dys[i]!, seen(v, i)]), rowSums[i]!])]),
      );
      return [
        joined(dScores.map((d, i) => g.one('MatMul', [d, seen(k, i)], { transB: 1 }))),
        sum(dScores.map((d, i) => g.one('MatMul', [queries[i]!, d], { transA: 1 }))),
        sum(weights.map((p, i) => g.one('MatMul', [dys[i]!, p], { transA: 1 }))),
      ];
    }),
  );
}

/** Adds a mask [queries, keys] to scores [heads, queries · group, keys]. */
function masked(g: Builder, scores: Value, mask: Value): Value {
  const [queries, keys] = mask.shape as readonly [number, number];
  const group = scores.shape[1]! / queries;
  if (group === 1) return g.one('Add', [scores, mask]);
  const apart = g.one('Reshape', [scores], { shape: [scores.shape[0]!, queries, group, keys] });
  const sum = g.one('Add', [apart, g.one('Reshape', [mask], { shape: [queries, 1, keys] })]);
  return g.one('Reshape', [sum], { shape: scores.shape });
}

/** Σ wᵢ · mean over the outputs of each row of (yᵢ − tᵢ)². @param outputs [rows, n] @param targets float32 [rows, n] */
export function squaredErrorSum(g: Builder, outputs: Value, targets: Value, weights: Value): Value {
  const difference = g.one('Sub', [outputs, targets]);
  const sum = sumAll(g, g.one('Mul', [g.one('Mul', [difference, difference]), weights]));
  return g.one('Mul', [sum, g.scalar(1 / outputs.shape[1]!)]);
}

/** Weighted count of rows whose largest logit is at the target. The first of tied classes is the prediction. */
export function correctSum(g: Builder, logits: Value, targets: Value, weights: Value): Value {
  const column = g.one('Reshape', [targets], { shape: [logits.shape[0]!, 1] });
  const classes = logits.shape[1]!;
  const maximaOf = (x: Value): Value =>
    castTo(g, g.one('Equal', [x, g.one('ReduceMax', [x], { axes: [1], keepDims: 1 })]), 'float32');
  const tied = maximaOf(logits);
  const descending = Float32Array.from({ length: classes }, (_, i) => classes - i);
  const first = maximaOf(g.one('Mul', [tied, g.constant(descending, [1, classes])]));
  // In a row of NaN, `tied` is all zeros and `first` all ones.
  const hit = g.one('GatherElements', [g.one('Mul', [first, tied]), column]);
  return sumAll(g, g.one('Mul', [hit, weights]));
}

/**
 * Additive mask [queries, keys]: 0 for visible keys, a large negative value for future ones. Queries align with the end
 * of the keys. All layers and blocks use slices of one constant, which keeps the ONNX file small.
 */
function causalMask(g: Builder, queries: number, keys: number, block: number, sequence: number): Value {
  const rows = Math.min(block, sequence);
  const whole = g.shared(`causal ${rows} ${sequence}`, () => {
    const mask = new Float32Array(rows * sequence);
    for (let row = 0; row < rows; row++)
      mask.fill(-1e9, row * sequence + sequence - rows + row + 1, (row + 1) * sequence);
    return g.constant(mask, [rows, sequence]);
  });
  if (queries === rows && keys === sequence) return whole;
  return g.shared(`causal ${queries} ${keys} of ${rows} ${sequence}`, () =>
    g.one('Slice', [whole], { axes: [0, 1], starts: [rows - queries, sequence - keys], ends: [rows, sequence] }),
  );
}

export function sumAll(g: Builder, x: Value): Value {
  return g.one('ReduceSum', [x], { axes: x.shape.map((_, i) => i), keepDims: 0 });
}

/** Σ x², a scalar. */
export function sumOfSquares(g: Builder, x: Value): Value {
  return g.one('ReduceSumSquare', [x], { axes: x.shape.map((_, i) => i), keepDims: 0 });
}
