/** The graph's intermediate representation: values, nodes, and the interface of an operator. */

export type FloatType = 'float32' | 'float16' | 'bfloat16';
export type DType = FloatType | 'int64' | 'int32' | 'int8' | 'uint8' | 'bool';
export type ConstantData = Float32Array | BigInt64Array | Uint8Array;
export type Shape = readonly number[];

/**
 * A dimension whose size is known only at run time, such as the number of sequences that are still being generated.
 * Its multiples are negative too, so shape arithmetic still works. Only inference graphs may use it.
 */
export const DYNAMIC = -1;

/**
 * The {@link DYNAMIC} dimension of training graphs: the tokens in one of the equal chunks of a packed sequence. Its
 * magnitude tells operators to expect many rows. Equal multiples must have equal sizes at run time.
 */
export const TOKEN_CHUNK = -(2 ** 20);
/** The targets in one chunk of the head. The large prime keeps its multiples distinct from those of the tokens. */
export const TARGET_CHUNK = 1_000_003 * TOKEN_CHUNK;

/** A symbolic tensor with a shape and type. */
export interface Value {
  readonly name: string;
  readonly dtype: DType;
  readonly shape: Shape;
}

export type Attribute = number | readonly number[];
export type Attributes = Readonly<Record<string, Attribute>>;

export interface Node {
  readonly op: string;
  readonly inputs: readonly Value[];
  readonly attributes: Attributes;
  readonly outputs: readonly Value[];
  /** A custom gradient for this node, which overrides the operator's. */
  readonly gradient?: GradientRule;
  readonly region?: Region;
}

/** The values of one call of {@link Builder.rowwise} that share their first axis. */
export type Region = ReadonlySet<Value>;

/**
 * Computes the gradients of a node's inputs from those of its outputs. An undefined entry means no gradient.
 *
 * @param wanted whether each input's gradient is needed; a rule may ignore this
 */
export type GradientRule = (
  g: Builder,
  node: Node,
  dOutputs: readonly (Value | undefined)[],
  wanted: readonly boolean[],
) => readonly (Value | undefined)[];

/** `block`: a model layer. `attention`: the attention scores, which are large and cheap to recompute. */
export type SegmentKind = 'block' | 'attention';
export type Build = (inputs: readonly Value[]) => Value;

/** The part of a graph that operators and gradient rules use to add nodes. */
export interface Builder {
  one(op: string, inputs: readonly Value[], attributes?: Attributes): Value;
  many(op: string, inputs: readonly Value[], attributes?: Attributes): readonly Value[];
  /** A float32 scalar constant; equal numbers share one value. */
  scalar(x: number): Value;
  constant(data: ConstantData, shape: Shape): Value;
  /** Returns the value cached under `key`, building it on first use. */
  shared(key: string, build: () => Value): Value;
  /**
   * Attaches a custom gradient to `value`, which was computed from `inputs`. `rule` maps the value's gradient to those
   * of the inputs; the nodes in between are not differentiated.
   */
  withGradient(value: Value, inputs: readonly Value[], rule: (dValue: Value) => readonly (Value | undefined)[]): Value;
  /** Marks a subgraph whose activations may be recomputed in the backward pass instead of stored (`recomputed`). */
  segment(kind: SegmentKind, inputs: readonly Value[], build: Build): Value;
  /**
   * Marks a chain of operators that the CPU may run on a few rows at a time (`tiles.ts`). Each index of the first axis
   * of `rows` must be computed independently of the others. Other values that `build` reads are the same for all rows.
   */
  rowwise<T>(rows: readonly Value[], build: () => T): T;
}

/** A node's ONNX form, for operators that do not map to ONNX one to one. */
export interface OnnxForm {
  readonly opType: string;
  readonly attributes: Readonly<Record<string, OnnxAttribute>>;
  /** Constant int64 inputs that follow the node's own inputs: axes, shapes. */
  readonly extraInputs?: readonly (readonly number[])[];
  /** Operator domain. Default: standard ONNX. */
  readonly domain?: string;
  /** Indices of inputs whose last two axes are transposed first. */
  readonly swapped?: readonly number[];
  /** Whether the ONNX node's output is reshaped to the node's shape. */
  readonly reshapesOutput?: boolean;
  /** Inputs that are reshaped or expanded first, after any transpose. */
  readonly shaped?: readonly { readonly input: number; readonly by: 'Expand' | 'Reshape'; readonly shape: Shape }[];
}

/** Features of the target runtime that emission may use. With none, the file is standard ONNX. */
export interface Dialect {
  /** Whether ONNX Runtime's FusedMatMul, which takes transposed operands, is available. */
  readonly fusedMatMul: boolean;
  /** Threads of the CPU's Gemm; 0 on other providers. */
  readonly gemmThreads: number;
  /** Whether ONNX Runtime's FastGelu, a fused tanh GELU, is available. */
  readonly fastGelu: boolean;
  /** ScatterND accumulates repeated indices correctly. True on devices with atomic adds; false on the CPU. */
  readonly atomicScatter: boolean;
  /** Whether to use ONNX Runtime's CPU kernels for the operators that have a `decompose`. Default false. */
  readonly fusedKernels?: boolean;
  /** Whether to run {@link Builder.rowwise} chains in tiles. Default false. */
  readonly tiles?: boolean;
}
export type OnnxAttribute =
  | { readonly kind: 'int'; readonly value: number }
  | { readonly kind: 'float'; readonly value: number }
  | { readonly kind: 'ints'; readonly value: readonly number[] }
  | { readonly kind: 'string'; readonly value: string };

/** An operator: shape inference, ONNX emission and gradient. */
export interface Operator {
  /** Infers output shapes and types. Throws if the inputs are incompatible. */
  infer(inputs: readonly Value[], attributes: Attributes): readonly Omit<Value, 'name'>[];
  emit?(node: Node, dialect: Dialect): OnnxForm;
  /** Computes the outputs with other operators, for a dialect without `fusedKernels`. Undefined keeps the node. */
  decompose?(g: Builder, node: Node): readonly Value[] | undefined;
  /** The operator's backward rule. Absent if the operator is not differentiable. */
  readonly gradient?: GradientRule;
}

export const int = (value: number): OnnxAttribute => ({ kind: 'int', value });
export const float = (value: number): OnnxAttribute => ({ kind: 'float', value });
export const ints = (value: readonly number[]): OnnxAttribute => ({ kind: 'ints', value });
export const text = (value: string): OnnxAttribute => ({ kind: 'string', value });
