import { type ColumnShift, matches } from '../engine/column-shift.ts';
import type { Builder, Value } from '../engine/ir/ir.ts';
import type { ParameterArrays, ParameterSpec } from '../tensor/parameters.ts';
import { readRow, withRows } from '../tensor/table-rows.ts';
import { sourceOf, type TensorSource } from '../tensor/tensor-source.ts';

/**
 * Trains a few rows of the embedding and the head beside LoRA, like `trainable_token_indices` in PEFT. Row `ids[i]` of a
 * table is its base row plus `scale` · Δ[i]. Δ starts at zero, so, as with LoRA, zero parameters give the base model,
 * and weight decay pulls toward it.
 */
export interface TokenRows {
  /** Full names of the embedding and of an untied head. */
  readonly modules: readonly string[];
  /** Distinct token ids in ascending order. */
  readonly ids: readonly number[];
  /** Under AdamW, this multiplies the rows' learning rate. */
  readonly scale: number;
}

/** The name of Δ for the table parameter `table`, or undefined if none of its rows is trained. */
export function deltaNameOf(rows: TokenRows | undefined, table: string): string | undefined {
  const module = rows?.modules.find((name) => `${name}.weight` === table);
  return module && `${module}.lora_tokens.weight`;
}

export const tokenRowSpecs = (base: readonly ParameterSpec[], rows: TokenRows | undefined): readonly ParameterSpec[] =>
  base.flatMap(({ name: table, shape }) => {
    const name = deltaNameOf(rows, table);
    if (name === undefined) return [];
    return [{ name, shape: [rows!.ids.length, shape[1]!], initial: 'zeros', role: 'embedding', layout: 'out-in' }];
  });

/** Adds Δ to the rows […, width] that were looked up for `tokens` […]. */
export function withTokenDeltas(g: Builder, rows: TokenRows, delta: Value, tokens: Value, embedded: Value): Value {
  const added = g.one('Gemm', [matches(g, tokens, rows.ids), delta], { alpha: rows.scale });
  return g.one('Add', [embedded, g.one('Reshape', [added], { shape: embedded.shape })]);
}

/** The change that Δ adds to the logits of x [rows, width]. */
export const logitShift = (g: Builder, { ids, scale }: TokenRows, delta: Value, x: Value): ColumnShift => ({
  ids,
  values: g.one('Gemm', [x, delta], { transB: 1, alpha: scale }),
});

/**
 * The parameter `name` with its trained rows, if it has any.
 * @param keepsHalf round the rows to the 16-bit type of the table; otherwise the result is float32
 */
export function mergedTable(
  { name, shape }: Pick<ParameterSpec, 'name' | 'shape'>,
  rows: TokenRows | undefined,
  parameters: ParameterArrays,
  keepsHalf = false,
): TensorSource {
  const table = sourceOf(parameters, name, shape);
  const deltaName = deltaNameOf(rows, name);
  if (rows === undefined || deltaName === undefined) return table;
  const delta = sourceOf(parameters, deltaName, [rows.ids.length, shape[1]!]);
  const rowAt = (i: number): Float32Array => {
    const added = readRow(delta, i);
    return readRow(table, rows.ids[i]!).map((value, column) => value + rows.scale * added[column]!);
  };
  return withRows(keepsHalf ? table : { shape, read: (begin, end) => table.read(begin, end) }, rows.ids, rowAt);
}
