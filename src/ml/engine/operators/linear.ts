import { after } from '../ir/functions.ts';
import { float, int, type Node, type OnnxForm, type Operator, type Shape, type Value } from '../ir/ir.ts';
import { broadcast, graphError, hasTokenChunks, show, sizeOf, sumTo } from '../ir/shape.ts';

const matrix = (op: string, shape: Shape, transposed: boolean): readonly [number, number] => {
  const [rows, columns, ...rest] = shape;
  if (rows === undefined || columns === undefined || rest.length > 0) {
    throw graphError(op, `needs a matrix, got ${show(shape)}`);
  }
  return transposed ? [columns, rows] : [rows, columns];
};

/** Block size of the CPU's Gemm, along both the inner dimension and the columns. */
const GEMM_BLOCK = 128;
/** Up to this many columns, `transA` is faster than an explicit transpose. */
const MAX_TRANS_A_COLUMNS = 8 * GEMM_BLOCK;

/**
 * Whether to transpose the first operand in memory and flip its `transA` flag, for determinism or speed on the CPU.
 *
 * Threads split a wide result by columns. With an untransposed A, a thread that has few columns accumulates longer
 * blocks, so the result depends on the thread count; with `transA` it does not. But `transA` transposes A again for
 * every column block, so with many columns one explicit transpose is up to a sixth faster.
 */
function transposedInMemory({ inputs: [a], outputs: [y], attributes }: Node, threads: number): boolean {
  const [rows, columns] = y!.shape.slice(-2) as [number, number];
  const products = sizeOf(y!.shape.slice(0, -2));
  const fewForEach = columns < GEMM_BLOCK * Math.ceil(threads / products);
  if (rows === 1 || columns < rows || hasTokenChunks(y!.shape)) return false;
  if (attributes.transA === 1) return threads > 0 && !fewForEach && columns > MAX_TRANS_A_COLUMNS;
  return fewForEach && columns > rows && a!.shape.at(-1)! > GEMM_BLOCK;
}

/** Rows whose slices of A and of the result fit in a 512 KiB cache, and the fewest that repay packing B. */
const [MAX_BLOCK_ROWS, MIN_BLOCK_ROWS] = [384, 128];
/** Smaller products stay in the cache anyway. A larger transposed A, as in a head's gradient, is not worth a copy. */
const [MIN_BLOCKED_SIDE, MAX_TRANSPOSED_ROWS] = [512, 2 ** 14];

/**
 * A large product as a batch of blocks of rows, with the same bits. The CPU's Gemm streams all rows of A and of the
 * result for every 128 × 128 block of B, so a tall product overflows the L2 cache.
 */
function inRowBlocks({ inputs: [a, b, c], outputs: [y], attributes }: Node, threads: number): OnnxForm | undefined {
  const { transA = 0, transB = 0, alpha = 1 } = attributes;
  const [rows, columns] = y!.shape as readonly [number, number];
  const inner = sizeOf(a!.shape) / rows;
  if (threads === 0 || c !== undefined || alpha !== 1 || a!.dtype !== 'float32') return undefined;
  if (rows <= MIN_BLOCKED_SIDE || Math.min(columns, inner) < MIN_BLOCKED_SIDE) return undefined;
  if (transA === 1 && (rows > MAX_TRANSPOSED_ROWS || columns <= MAX_TRANS_A_COLUMNS)) return undefined;
  // Every thread gets equally many whole blocks.
  let blocks = threads * Math.ceil(rows / MAX_BLOCK_ROWS / threads);
  while (rows % blocks !== 0 && rows / blocks >= MIN_BLOCK_ROWS) blocks += threads;
  if (rows / blocks < MIN_BLOCK_ROWS) return undefined;
  return {
    opType: 'FusedMatMul',
    domain: 'com.microsoft',
    attributes: { transB: int(Number(transB)) },
    swapped: transA === 1 ? [0] : [],
    // Unless B has the higher rank, ONNX Runtime joins the blocks again.
    shaped: [
      { input: 0, by: 'Reshape', shape: [blocks, rows / blocks, inner] },
      { input: 1, by: 'Reshape', shape: [1, 1, ...b!.shape] },
    ],
    reshapesOutput: true,
  };
}

/**
 * Y = alpha · op(A) · op(B) + beta · C on matrices, where `transA` and `transB` make op a transpose. A single kernel
 * lets gradients and Newton–Schulz iterations avoid explicit transposes.
 */
const Gemm: Operator = {
  infer([a, b, c], { transA = 0, transB = 0 }) {
    const [m, k] = matrix('Gemm', a!.shape, transA === 1);
    const [k2, n] = matrix('Gemm', b!.shape, transB === 1);
    if (k !== k2)
      throw graphError('Gemm', `inner sizes ${k} and ${k2} differ for ${show(a!.shape)} · ${show(b!.shape)}`);
    if (c !== undefined) broadcast('Gemm', c.shape, [m, n]);
    return [{ dtype: a!.dtype, shape: [m, n] }];
  },
  emit(node, { gemmThreads }) {
    const blocked = inRowBlocks(node, gemmThreads);
    if (blocked !== undefined) return blocked;
    const { transA = 0, transB = 0, alpha = 1, beta = 1 } = node.attributes;
    const asRow = columnAsRow(node);
    const moved = transposedInMemory(node, gemmThreads);
    return {
      opType: 'Gemm',
      ...(moved ? { swapped: [0] } : {}),
      attributes: {
        transA: int(moved ? 1 - Number(transA) : Number(transA)),
        transB: int(asRow === undefined ? Number(transB) : 1),
        alpha: float(Number(alpha)),
        beta: float(Number(beta)),
      },
      ...(asRow === undefined ? {} : { shaped: [asRow] }),
    };
  },
  gradient(g, node, [dy]) {
    if (dy === undefined) return [];
    const [a, b, c] = node.inputs;
    const { transA = 0, transB = 0, alpha = 1, beta = 1 } = node.attributes;
    const da =
      transA === 1
        ? g.one('Gemm', [b!, dy], { transA: Number(transB), transB: 1, alpha })
        : g.one('Gemm', [dy, b!], { transA: 0, transB: 1 - Number(transB), alpha });
    const db =
      transB === 1
        ? g.one('Gemm', [dy, a!], { transA: 1, transB: Number(transA), alpha })
        : g.one('Gemm', [a!, dy], { transA: 1 - Number(transA), transB: 0, alpha });
    if (c === undefined) return [da, db];
    const dc = sumTo(g, dy, c.shape);
    return [da, db, beta === 1 ? dc : g.one('Mul', [dc, g.scalar(Number(beta))])];
  },
};

/**
 * Language-model head x · Wᵀ, with x [rows, width] and W [vocabulary, width]. The backward pass computes dW before dx,
 * so that the logits' gradient, the largest tensor, is freed early. The loss can replace this node with a blockwise
 * version (`cross-entropy.ts`).
 */
const Head: Operator = {
  infer: (inputs) => Gemm.infer(inputs, { transB: 1 }),
  emit: (node, { gemmThreads }) =>
    inRowBlocks({ ...node, attributes: { transB: 1 } }, gemmThreads) ?? {
      opType: 'Gemm',
      attributes: { transB: int(1) },
    },
  gradient(g, node, [dy], [, trained]) {
    if (dy === undefined) return [];
    const [x, weight] = node.inputs as readonly [Value, Value];
    const dx = g.one('Gemm', [dy, weight]);
    if (trained !== true) return [dx];
    const dWeight = g.one('Gemm', [dy, x], { transA: 1 });
    return [after(g, dx, [dWeight]), dWeight];
  },
};

/**
 * Batched op(A) · op(B) over the last two axes, where `transA` and `transB` make op a transpose. Leading axes
 * broadcast. With FusedMatMul, no explicit transpose is needed.
 */
const MatMul: Operator = {
  infer([a, b], { transA = 0, transB = 0 }) {
    const [m, k] = lastTwo(a!.shape, transA === 1);
    const [k2, n] = lastTwo(b!.shape, transB === 1);
    if (m === undefined || n === undefined || k !== k2) {
      throw graphError('MatMul', `${show(a!.shape)} · ${show(b!.shape)} do not multiply`);
    }
    return [{ dtype: a!.dtype, shape: [...broadcast('MatMul', a!.shape.slice(0, -2), b!.shape.slice(0, -2)), m, n] }];
  },
  emit(node, { fusedMatMul, gemmThreads }) {
    const { transA = 0, transB = 0 } = node.attributes;
    const asRow = columnAsRow(node);
    // An explicit transpose does not speed up a batch of small products.
    const moved = transA === 0 && transposedInMemory(node, gemmThreads);
    const plain = transA === 0 && transB === 0 && asRow === undefined && !moved;
    if (plain || !fusedMatMul || node.inputs[0]!.dtype !== 'float32') {
      const swapped = [transA, transB].flatMap((trans, i) => (trans === 1 ? [i] : []));
      return { opType: 'MatMul', attributes: {}, swapped };
    }
    return {
      opType: 'FusedMatMul',
      domain: 'com.microsoft',
      ...(moved ? { swapped: [0] } : {}),
      attributes: { transA: int(moved ? 1 : Number(transA)), transB: int(asRow === undefined ? Number(transB) : 1) },
      ...(asRow === undefined ? {} : { shaped: [asRow] }),
    };
  },
  gradient(g, node, [dy]) {
    if (dy === undefined) return [];
    const [a, b] = node.inputs as readonly [Value, Value];
    const { transA = 0, transB = 0 } = node.attributes;
    const product = (x: Value, y: Value, flags: readonly [number, number]): Value =>
      g.one('MatMul', [x, y], { transA: flags[0], transB: flags[1] });
    const notA = 1 - Number(transA);
    const notB = 1 - Number(transB);
    const da = transA === 1 ? product(b, dy, [Number(transB), 1]) : product(dy, b, [0, notB]);
    const db = transB === 1 ? product(dy, a, [1, Number(transA)]) : product(a, dy, [notA, 0]);
    return [sumTo(g, da, a.shape), sumTo(g, db, b.shape)];
  },
};

/**
 * ONNX Runtime's kernel for A · b with a single column b gives results that depend on the thread count. Passing b as a
 * transposed row, which has the same memory layout, selects the general, deterministic kernel.
 */
function columnAsRow({ inputs: [, b], attributes: { transA = 0, transB = 0 } }: Node) {
  const [rows, columns] = lastTwo(b!.shape, false);
  if (columns !== 1 || rows === 1 || transA === 1 || transB === 1) return undefined;
  return { input: 1, by: 'Reshape', shape: [...b!.shape.slice(0, -2), 1, rows!] } as const;
}

const lastTwo = (shape: Shape, swap: boolean): readonly (number | undefined)[] =>
  swap ? shape.slice(-2).reverse() : shape.slice(-2);

export const linear: Readonly<Record<string, Operator>> = { Gemm, Head, MatMul };
