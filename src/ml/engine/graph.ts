import { autocast } from './ir/autocast.ts';
import type {
  Attributes,
  Build,
  Builder,
  ConstantData,
  DType,
  FloatType,
  Node,
  SegmentKind,
  Shape,
  Value,
} from './ir/ir.ts';
import { graphError, show, sizeOf } from './ir/shape.ts';
import { operatorOf } from './operators/index.ts';

export interface Constant {
  readonly value: Value;
  readonly data: ConstantData;
}

export interface Output {
  readonly name: string;
  readonly value: Value;
}

export interface GraphOptions {
  /** Precision of matrix products and convolutions. Sums, normalizations and losses stay in float32. */
  readonly precision?: FloatType;
  /** Implements {@link Builder.segment}. Default: no recomputation. */
  readonly segment?: (graph: Graph, kind: SegmentKind, inputs: readonly Value[], build: Build) => Value;
  /** Begins the names of the computed values and constants, to keep them apart from those of another graph. */
  readonly prefix?: string;
}

/** A computation graph under construction: inputs, constants, nodes in topological order, and outputs. */
export class Graph implements Builder {
  readonly nodes: Node[] = [];
  readonly inputs: Value[] = [];
  readonly outputs: Output[] = [];
  readonly constants: Constant[] = [];
  readonly #precision: FloatType;
  readonly #segment: NonNullable<GraphOptions['segment']>;
  readonly #prefix: string;
  #count = 0;
  readonly #shared = new Map<string, Value>();

  constructor({
    precision = 'float32',
    segment = (_graph, _kind, inputs, build) => build(inputs),
    prefix = '',
  }: GraphOptions = {}) {
    this.#prefix = prefix;
    this.#precision = precision;
    this.#segment = segment;
  }

  input(name: string, dtype: DType, shape: Shape): Value {
    if (this.inputs.some((i) => i.name === name)) throw graphError('input', `the name ${name} is taken`);
    const value: Value = { name, dtype, shape };
    this.inputs.push(value);
    return value;
  }

  output(name: string, value: Value): void {
    this.outputs.push({ name, value });
  }

  many(op: string, given: readonly Value[], attributes: Attributes = {}): readonly Value[] {
    const inputs = this.#precision === 'float32' ? given : autocast(this, op, given, this.#precision);
    const outputs = operatorOf(op)
      .infer(inputs, attributes)
      .map((output) => ({ ...output, name: `${this.#prefix}v${this.#count++}` }));
    this.nodes.push({ op, inputs, attributes, outputs });
    return outputs;
  }

  one(op: string, inputs: readonly Value[], attributes: Attributes = {}): Value {
    return this.many(op, inputs, attributes)[0]!;
  }

  withGradient(value: Value, inputs: readonly Value[], rule: (dValue: Value) => readonly (Value | undefined)[]): Value {
    const output: Value = { ...value, name: `${this.#prefix}v${this.#count++}` };
    // The last input is the forward value and gets no gradient, so its subgraph is not differentiated.
    const gradient: Node['gradient'] = (_g, _node, [dy]) => (dy === undefined ? [] : rule(dy));
    this.nodes.push({ op: 'Identity', inputs: [...inputs, value], attributes: {}, outputs: [output], gradient });
    return output;
  }

  /** The node that computes `value`; undefined for inputs and constants. */
  producer(value: Value): Node | undefined {
    return this.nodes.findLast((node) => node.outputs.includes(value));
  }

  segment(kind: SegmentKind, inputs: readonly Value[], build: Build): Value {
    return this.#segment(this, kind, inputs, build);
  }

  rowwise<T>(rows: readonly Value[], build: () => T): T {
    const from = this.nodes.length;
    const result = build();
    const region = new Set(rows);
    for (let i = from; i < this.nodes.length; i++) {
      const node = this.nodes[i]!;
      if (!node.inputs.some((x) => region.has(x))) continue;
      for (const y of node.outputs) region.add(y);
      this.nodes[i] = { ...node, region };
    }
    return result;
  }

  scalar(x: number): Value {
    return this.shared(Object.is(x, -0) ? '-0' : `${x}`, () => this.constant(Float32Array.of(x), []));
  }

  shared(key: string, build: () => Value): Value {
    const value = this.#shared.get(key) ?? build();
    this.#shared.set(key, value);
    return value;
  }

  constant(data: ConstantData, shape: Shape): Value {
    if (data.length !== sizeOf(shape)) throw graphError('constant', `${data.length} numbers for shape ${show(shape)}`);
    const dtype = data instanceof Float32Array ? 'float32' : data instanceof Uint8Array ? 'uint8' : 'int64';
    const value: Value = { name: `${this.#prefix}c${this.#count++}`, dtype, shape };
    this.constants.push({ value, data });
    return value;
  }
}
