import { castTo } from './ir/autocast.ts';
import { after } from './ir/functions.ts';
import type { Builder, Value } from './ir/ir.ts';
import { sizeOf } from './ir/shape.ts';

/** A term that is added to a few columns of the logits, so that a few rows of a frozen head can be trained. */
export interface ColumnShift {
  /** Distinct columns in ascending order. */
  readonly ids: readonly number[];
  /** [rows, ids.length] */
  readonly values: Value;
}

/** logits [rows, classes] plus the shift. Only operators that every provider supports are used. */
export function shifted(g: Builder, logits: Value, shift: ColumnShift | undefined): Value {
  if (shift === undefined) return logits;
  const runs = runsOf(shift.ids);
  const cuts = [...new Set([0, ...runs.flat(), logits.shape[1]!])];
  const parts = cuts.length === 2 ? [logits] : g.many('Split', [logits], { axis: 1, sizes: differences(cuts) });
  let used = 0;
  const sums = parts.map((part, i) => {
    if (shift.ids[used] !== cuts[i]) return part;
    used += part.shape[1]!;
    return g.one('Add', [part, columns(g, shift.values, [used - part.shape[1]!, used])]);
  });
  return g.withGradient(joined(g, sums, 1), [logits, shift.values], (dy) => [dy, columnsAt(g, dy, shift.ids)]);
}

/** [tokens, ids.length]: 1 where a token is that id, else 0. @param tokens int64 of any shape */
export function matches(g: Builder, tokens: Value, ids: readonly number[]): Value {
  const column = g.one('Reshape', [tokens], { shape: [sizeOf(tokens.shape), 1] });
  const wanted = g.shared(`ids ${ids}`, () => g.constant(BigInt64Array.from(ids, BigInt), [1, ids.length]));
  return castTo(g, g.one('Equal', [column, wanted]), 'float32');
}

/** Applies a shift to logits that are computed in blocks of rows, and differentiates their cross-entropy by it. */
export class BlockShifts {
  readonly #g: Builder;
  readonly #shift: ColumnShift | undefined;
  readonly #blocks: readonly Value[];
  readonly #probabilities: Value[] = [];

  /** @param sizes the rows of each block */
  constructor(g: Builder, shift: ColumnShift | undefined, sizes: readonly number[]) {
    this.#g = g;
    this.#shift = shift;
    this.#blocks = shift === undefined ? [] : g.many('Split', [shift.values], { axis: 0, sizes });
  }

  apply(block: number, logits: Value): Value {
    return shifted(this.#g, logits, this.#shift && { ...this.#shift, values: this.#blocks[block]! });
  }

  /**
   * Keeps the shifted columns of the next block's softmax `p`.
   * @returns `result`, which now waits for them, so that `p` is not held until the backward pass
   */
  keep(p: Value, result: Value): Value {
    if (this.#shift === undefined) return result;
    this.#probabilities.push(columnsAt(this.#g, p, this.#shift.ids));
    return after(this.#g, result, this.#probabilities.slice(-1));
  }

  /**
   * Adds the shift's gradient to `sum`, which is Σ weight · cross-entropy.
   * @param smoothing label smoothing ε over `classes` classes
   */
  differentiated(sum: Value, targets: Value, weights: Value, smoothing = 0, classes = 1): Value {
    const [g, shift] = [this.#g, this.#shift];
    if (shift === undefined) return sum;
    return g.withGradient(sum, [sum, shift.values], (dSum) => {
      const hits = g.one('Mul', [matches(g, targets, shift.ids), g.scalar(1 - smoothing)]);
      const wanted = g.one('Add', [hits, g.scalar(smoothing / classes)]);
      const apart = g.one('Sub', [joined(g, this.#probabilities, 0), wanted]);
      return [dSum, g.one('Mul', [apart, g.one('Mul', [weights, dSum])])];
    });
  }
}

type Run = [begin: number, end: number];

/** The ranges of consecutive ids. */
function runsOf(ids: readonly number[]): readonly Run[] {
  const runs: Run[] = [];
  for (const id of ids) {
    if (runs.at(-1)?.[1] === id) runs.at(-1)![1]++;
    else runs.push([id, id + 1]);
  }
  return runs;
}

const differences = (cuts: readonly number[]): readonly number[] => cuts.slice(1).map((cut, i) => cut - cuts[i]!);

const columns = (g: Builder, x: Value, [begin, end]: Run): Value =>
  g.one('Slice', [x], { axes: [1], starts: [begin], ends: [end] });

const columnsAt = (g: Builder, x: Value, ids: readonly number[]): Value =>
  joined(
    g,
    runsOf(ids).map((run) => columns(g, x, run)),
    1,
  );

const joined = (g: Builder, parts: readonly Value[], axis: number): Value =>
  parts.length === 1 ? parts[0]! : g.one('Concat', parts, { axis });
