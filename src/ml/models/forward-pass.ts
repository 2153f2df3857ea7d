import { type ColumnShift, shifted } from '../engine/column-shift.ts';
import { type Int8Matrix, int8Embedding, int8Linear } from '../engine/int8.ts';
import { attention, dropout, head, linear, linearTransposed } from '../engine/ir/functions.ts';
import type { Builder, Value } from '../engine/ir/ir.ts';
import type { ParameterSpec } from '../tensor/parameters.ts';
import { fusedLora, type LoraConfig, loraDelta, loraTargets } from './lora.ts';
import { deltaNameOf, logitShift, withTokenDeltas } from './token-rows.ts';

/** Building blocks that hide how training and token-by-token generation differ, so each model is defined once. */
export interface ForwardPass {
  readonly g: Builder;
  parameter(name: string): Value;
  /** Linear layer with parameters `name.weight` and `name.bias`, in either weight layout, plus its LoRA adapter. */
  dense(x: Value, name: string): Value;
  /** Several {@link dense} layers of one input, which can share work. */
  denseEach(x: Value, names: readonly string[]): readonly Value[];
  /** Looks up int64 `tokens` […] in the token table `name`: […, width]. */
  embed(name: string, tokens: Value): Value;
  /** The logits of x [rows, width] for the token table `name`. */
  head(x: Value, name: string): Value;
  /** The two terms of {@link head}: the table's logits, and what its trained token rows add. */
  headTerms(x: Value, name: string): { readonly logits: Value; readonly shift: ColumnShift | undefined };
  /**
   * Causal attention.
   *
   * @param q [batch, sequence, heads, head width] @param k, v [batch, sequence, key heads, head width]
   * @returns [batch · sequence, heads · head width]
   */
  attend(q: Value, k: Value, v: Value): Value;
  /** Rows of a table [context, …] at the positions of this pass: [sequence, …]. */
  atPositions(table: Value): Value;
  /** Dropout on [rows, width]. The identity outside training. */
  dropout(x: Value): Value;
}

/** The operations that differ between training ({@link fullSequence}) and cached generation. */
export interface PassMode {
  readonly attend: (g: Builder, q: Value, k: Value, v: Value) => Value;
  readonly atPositions: (g: Builder, table: Value) => Value;
  readonly dropout: (g: Builder, x: Value) => Value;
  /** Replaces x · Wᵀ (+ b) for float32 weights [out, in], including the head. */
  readonly linear?: typeof linearTransposed;
}

/** @param int8 the quantized parameters, from `declareParameters` */
export function forwardPass(
  g: Builder,
  specs: readonly ParameterSpec[],
  values: readonly Value[],
  lora: LoraConfig | undefined,
  mode: PassMode,
  int8: ReadonlyMap<string, Int8Matrix> = new Map(),
): ForwardPass {
  const index = new Map(specs.map((spec, i) => [spec.name, { spec, value: values[i]! }]));
  const parameter = (name: string): Value => index.get(name)!.value;
  const isAdapted = (name: string): boolean => lora !== undefined && loraTargets(lora, name);
  const unadapted = (x: Value, name: string): Value => {
    const { spec, value } = index.get(`${name}.weight`)!;
    const bias = index.get(`${name}.bias`)?.value;
    const matrix = int8.get(spec.name);
    if (matrix === undefined)
      return (spec.layout === 'out-in' ? (mode.linear ?? linearTransposed) : linear)(g, x, value, bias);
    const y = int8Linear(g, x, matrix);
    return bias === undefined ? y : g.one('Add', [y, bias]);
  };
  const denseEach = (x: Value, names: readonly string[]): readonly Value[] => {
    const adapted = names.filter(isAdapted);
    const isFused = adapted.length > 0 && int8.get(`${adapted[0]}.weight`)?.precise === false;
    const add = isFused ? fusedLora(g, lora!, x, adapted, parameter) : undefined;
    return names.map((name) => {
      const y = unadapted(x, name);
      if (!isAdapted(name)) return y;
      return add?.(y, name) ?? g.one('Add', [y, loraDelta(g, lora!, x, name, parameter)]);
    });
  };
  const rows = lora?.tokenRows;
  const deltaOf = (table: string): Value | undefined => index.get(deltaNameOf(rows, table) ?? '')?.value;
  const headTerms: ForwardPass['headTerms'] = (x, name) => {
    const delta = deltaOf(name);
    return {
      logits: int8.has(name) ? int8Linear(g, x, int8.get(name)!) : (mode.linear ?? head)(g, x, parameter(name)),
      shift: delta && logitShift(g, rows!, delta, x),
    };
  };
  return {
    g,
    parameter,
    dense: (x, name) => denseEach(x, [name])[0]!,
    denseEach,
    embed(name, tokens) {
      const [matrix, delta] = [int8.get(name), deltaOf(name)];
      const found = matrix ? int8Embedding(g, matrix, tokens) : g.one('Gather', [parameter(name), tokens]);
      return delta === undefined ? found : withTokenDeltas(g, rows!, delta, tokens, found);
    },
    head(x, name) {
      const { logits, shift } = headTerms(x, name);
      return shifted(g, logits, shift);
    },
    headTerms,
    attend: (q, k, v) => mode.attend(g, q, k, v),
    atPositions: (table) => mode.atPositions(g, table),
    dropout: (x) => mode.dropout(g, x),
  };
}

/** Supplies the random inputs of each dropout call in a model. */
export interface DropoutSites {
  readonly rate: number;
  /** Declares the graph inputs of the next dropout call. */
  next(rows: number, columns: number): { readonly rows: Value; readonly columns: Value };
}

/** Whole sequences, as in training, evaluation and prefill. */
export function fullSequence(sites?: DropoutSites): PassMode {
  return {
    attend: (g, q, k, v) => fullAttention(g, q, k, v),
    atPositions: (_, table) => table,
    dropout(g, x) {
      if (sites === undefined || sites.rate === 0) return x;
      const { rows, columns } = sites.next(x.shape[0]!, x.shape[1]!);
      return dropout(g, x, sites.rate, rows, columns);
    },
  };
}

/** Causal self-attention over a whole sequence. @param mask see {@link attention} */
export function fullAttention(g: Builder, q: Value, k: Value, v: Value, mask?: Value): Value {
  return groupedAttention(g, q, k, v, (inputs) =>
    g.segment('attention', inputs, (parts) => attention(g, parts[0]!, parts[1]!, parts[2]!, undefined, mask)),
  );
}

/** Converts between the layouts of {@link ForwardPass.attend} and those of {@link attention}, which `mix` computes. */
export function groupedAttention(
  g: Builder,
  q: Value,
  k: Value,
  v: Value,
  mix: (inputs: readonly [q: Value, k: Value, v: Value]) => Value,
): Value {
  const [batch, sequence, heads, headWidth] = q.shape as readonly [number, number, number, number];
  const scaled = g.one('Mul', [q, g.scalar(1 / Math.sqrt(headWidth))]);
  // Grouped-query attention (Ainslie et al., arXiv 2305.13245): each key head serves several consecutive query heads.
  const keyHeads = k.shape[2]!;
  const group = heads / keyHeads;
  const reshaped = (x: Value, ...shape: readonly number[]): Value => g.one('Reshape', [x], { shape });
  const swapped = (x: Value, first: number, second: number): Value =>
    g.one('Transpose', [reshaped(x, batch, first, second, group * headWidth)], { permutation: [0, 2, 1, 3] });
  const columns = (x: Value): Value => g.one('Transpose', [x], { permutation: [0, 2, 3, 1] });
  const queries = reshaped(swapped(scaled, sequence, keyHeads), batch, keyHeads, sequence * group, headWidth);
  const mixed = mix([queries, columns(k), columns(v)]);
  return reshaped(swapped(mixed, keyHeads, sequence), batch * sequence, heads * headWidth);
}
