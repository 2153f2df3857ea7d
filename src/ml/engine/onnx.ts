import { type Constant, Graph } from './graph.ts';
import { typeCodeOf } from './ir/autocast.ts';
import {
  type Dialect,
  int,
  ints,
  type Node,
  type OnnxAttribute,
  type OnnxForm,
  TOKEN_CHUNK,
  type Value,
} from './ir/ir.ts';
import { graphError, hasTokenChunks, swapLastTwo } from './ir/shape.ts';
import { operators } from './operators/index.ts';
import { ProtobufWriter } from './protobuf.ts';
import { inputsOf, type Loop, withLoops } from './tiles.ts';

export { inputsOf };

/** Field numbers are those of onnx.proto (ONNX 1.16); opset 20 is the newest with every operator in use. */
const OPSET = 20;
const IR_VERSION = 9;
/** Standard ONNX operators only. */
const PLAIN: Dialect = {
  fusedMatMul: false,
  gemmThreads: 0,
  fastGelu: false,
  atomicScatter: false,
};
/** The size limit of a Protocol Buffers message, less 1 MiB. */
export const MAX_ONNX_BYTES = 2 ** 31 - 2 ** 20;
const ATTRIBUTE_TYPE = { float: 1, int: 2, string: 3, graph: 5, ints: 7 } as const;

/** ONNX external data: weights in a separate file, for models above {@link MAX_ONNX_BYTES}. */
export interface ExternalWeights {
  /** The file's name, without folder. */
  readonly file: string;
  /** Byte offset of each tensor (float32, row-major). */
  readonly begins: ReadonlyMap<string, number>;
}

/**
 * Serializes the graph as an ONNX model that ONNX Runtime loads in Node and in a browser.
 *
 * @param dialect runtime-specific operators that may be used; default none
 * @param weights inputs to embed as initializers
 * @param external inputs stored in a separate file
 * @throws HelioError HELIO-2001 if the weights exceed the format's 2 GiB limit
 */
export function toOnnx(
  graph: Graph,
  name: string,
  dialect: Dialect = PLAIN,
  weights: ReadonlyMap<string, Float32Array> = new Map(),
  external?: ExternalWeights,
): Uint8Array {
  const bytes = [...weights.values()].reduce((sum, data) => sum + data.byteLength, 0);
  if (bytes > MAX_ONNX_BYTES)
    throw graphError(
      'toOnnx',
      `${name} has ${bytes} bytes of weights, but an ONNX file holds at most ${MAX_ONNX_BYTES}`,
    );
  const names = outputNames(graph);
  const { nodes, constants } = lowered(graph, dialect);
  // A large model has thousands of identities and of equal shapes, which ONNX Runtime takes seconds to remove.
  const forwarded = new Map<Value, Value>();
  const nameOf = (value: Value): string =>
    names.get(value) ?? (forwarded.has(value) ? nameOf(forwarded.get(value)!) : value.name);
  const lists = new Set<string>();
  const model = new ProtobufWriter();
  model.varint(1, IR_VERSION).string(2, 'heliotrope');
  model.message(7, (g) => {
    const listName = (numbers: readonly number[]): string => {
      const list = `list:${numbers.join()}`;
      if (!lists.has(list)) writeInt64(g, list, numbers);
      lists.add(list);
      return list;
    };
    for (const node of dialect.tiles === true ? withLoops(nodes, [...names.keys()]) : nodes) {
      if ('body' in node) writeLoop(g, node, dialect, nameOf, listName);
      else if (node.op === 'Identity' && !names.has(node.outputs[0]!))
        forwarded.set(node.outputs[0]!, node.inputs.at(-1)!);
      else {
        writeNode(g, node, dialect, nameOf, listName);
        // ONNX Runtime compares each tensor with all freed ones to reuse a buffer. Unless dynamic dimensions are
        // named, none matches, and the search takes minutes for a training graph.
        for (const y of node.outputs) if (hasTokenChunks(y.shape) && !names.has(y)) writeValueInfo(g, 13, y, y.name);
      }
    }
    for (const { name: output, value } of graph.outputs) {
      if (nameOf(value) !== output) writeCopy(g, nameOf(value), output);
    }
    g.string(2, name);
    for (const { value, data } of constants) {
      writeTensor(g, value, new Uint8Array(data.buffer, data.byteOffset, data.byteLength));
    }
    for (const value of graph.inputs) {
      const data = weights.get(value.name);
      if (external?.begins.has(value.name)) writeExternal(g, value, external);
      else if (data === undefined) writeValueInfo(g, 11, value, value.name);
      else writeTensor(g, value, new Uint8Array(data.buffer, data.byteOffset, data.byteLength));
    }
    for (const { name: output, value } of graph.outputs) writeValueInfo(g, 12, value, output);
  });
  model.message(8, (opset) => opset.string(1, '').varint(2, OPSET));
  if (dialect !== PLAIN) model.message(8, (opset) => opset.string(1, 'com.microsoft').varint(2, 1));
  return model.finish();
}

/** Gives computed outputs their output names, so that nodes write into the caller's buffers without a copy. */
function outputNames(graph: Graph): ReadonlyMap<Value, string> {
  const given = new Set<Value>([...graph.inputs, ...graph.constants.map((constant) => constant.value)]);
  const names = new Map<Value, string>();
  for (const { name, value } of graph.outputs) if (!given.has(value) && !names.has(value)) names.set(value, name);
  return names;
}

/** Dead-code elimination: the nodes that some output depends on, in order. */
export function reachable(graph: Graph): readonly Node[] {
  const wanted = new Set<Value>(graph.outputs.map((o) => o.value));
  const kept: Node[] = [];
  for (const node of graph.nodes.slice().reverse()) {
    if (!node.outputs.some((y) => wanted.has(y))) continue;
    kept.push(node);
    for (const x of inputsOf(node)) wanted.add(x);
  }
  return kept.reverse();
}

/** The nodes and constants of a graph, with the operators that `dialect` lacks decomposed. */
function lowered(graph: Graph, dialect: Dialect): { nodes: readonly Node[]; constants: readonly Constant[] } {
  if (dialect.fusedKernels === true) return { nodes: reachable(graph), constants: graph.constants };
  const parts = new Graph({ prefix: 'part.' });
  for (const node of reachable(graph)) {
    const results = operators[node.op]?.decompose?.(parts, node);
    if (results === undefined) parts.nodes.push(node);
    for (const [i, y] of results?.entries() ?? [])
      parts.nodes.push({ op: 'Identity', inputs: [y], attributes: {}, outputs: [node.outputs[i]!] });
  }
  // A decomposition need not read every input of its node, and ONNX Runtime warns about unused constants.
  const read = new Set([...parts.nodes.flatMap(inputsOf), ...graph.outputs.map(({ value }) => value)]);
  return {
    nodes: parts.nodes,
    constants: [...graph.constants, ...parts.constants].filter(({ value }) => read.has(value)),
  };
}

/** A `Scan` over the first axis of the inputs, reshaped to [tiles, …]. */
function writeLoop(
  g: ProtobufWriter,
  { count, body, inputs, outputs }: Loop,
  dialect: Dialect,
  nameOf: (value: Value) => string,
  listName: (numbers: readonly number[]) => string,
): void {
  const stacked = (tile: Value): string => `${tile.name}.all`;
  const name = `${body[0]!.outputs[0]!.name}.loop`;
  for (const { whole, tile } of inputs)
    writeShape(g, 'Reshape', nameOf(whole), stacked(tile), listName([count, ...tile.shape]));
  const writeBody = (inner: ProtobufWriter): void => {
    for (const node of body) writeNode(inner, node, dialect, nameOf, listName);
    inner.string(2, name);
    for (const { tile } of inputs) writeValueInfo(inner, 11, tile, tile.name);
    for (const { tile } of outputs) writeValueInfo(inner, 12, tile, tile.name);
  };
  g.message(1, (n) => {
    for (const { tile } of inputs) n.string(1, stacked(tile));
    for (const { tile } of outputs) n.string(2, stacked(tile));
    n.string(3, name).string(4, 'Scan');
    writeAttribute(n, 'num_scan_inputs', int(inputs.length));
    n.message(5, (a) => a.string(1, 'body').message(6, writeBody).varint(20, ATTRIBUTE_TYPE.graph));
  });
  for (const { whole, tile } of outputs) writeShape(g, 'Reshape', stacked(tile), nameOf(whole), listName(whole.shape));
}

/** @param listName names the int64 constant with these numbers */
function writeNode(
  g: ProtobufWriter,
  node: Node,
  dialect: Dialect,
  nameOf: (value: Value) => string,
  listName: (numbers: readonly number[]) => string,
): void {
  const form: OnnxForm = operators[node.op]?.emit?.(node, dialect) ?? { opType: node.op, attributes: {} };
  const extras = (form.extraInputs ?? []).map(listName);
  const inputs = inputsOf(node).map((x, i) => {
    const before = `${node.outputs[0]!.name}.input${i}`;
    const shaped = form.shaped?.find(({ input }) => input === i);
    const swapped = form.swapped?.includes(i) ? `${before}.swapped` : undefined;
    if (swapped !== undefined) writeSwap(g, nameOf(x), swapped, x.shape.length);
    if (shaped === undefined) return swapped ?? nameOf(x);
    writeShape(g, shaped.by, swapped ?? nameOf(x), before, listName(shaped.shape));
    return before;
  });
  const [first] = node.outputs as readonly [Value];
  const outputs = form.reshapesOutput === true ? [`${first.name}.output`] : node.outputs.map(nameOf);
  g.message(1, (n) => {
    for (const x of inputs) n.string(1, x);
    for (const extra of extras) n.string(1, extra);
    for (const y of outputs) n.string(2, y);
    n.string(3, nameOf(node.outputs[0]!)).string(4, form.opType);
    for (const [key, attribute] of Object.entries(form.attributes)) writeAttribute(n, key, attribute);
    if (form.domain !== undefined) n.string(7, form.domain);
  });
  if (form.reshapesOutput === true) writeShape(g, 'Reshape', outputs[0]!, nameOf(first), listName(first.shape));
}

/** Transposes the last two axes. */
function writeSwap(g: ProtobufWriter, from: string, to: string, rank: number): void {
  g.message(1, (n) => {
    n.string(1, from).string(2, to).string(4, 'Transpose');
    writeAttribute(n, 'perm', ints(swapLastTwo(rank)));
  });
}

function writeShape(g: ProtobufWriter, by: string, from: string, to: string, shape: string): void {
  g.message(1, (n) => n.string(1, from).string(1, shape).string(2, to).string(4, by));
}

function writeCopy(g: ProtobufWriter, from: string, to: string): void {
  g.message(1, (n) => n.string(1, from).string(2, to).string(4, 'Identity'));
}

function writeAttribute(node: ProtobufWriter, name: string, attribute: OnnxAttribute): void {
  node.message(5, (a) => {
    a.string(1, name);
    switch (attribute.kind) {
      case 'float':
        a.float(2, attribute.value);
        break;
      case 'int':
        a.varint(3, attribute.value);
        break;
      case 'string':
        a.string(4, attribute.value);
        break;
      case 'ints':
        for (const i of attribute.value) a.varint(8, i);
        break;
    }
    a.varint(20, ATTRIBUTE_TYPE[attribute.kind]);
  });
}

function writeInt64(g: ProtobufWriter, name: string, numbers: readonly number[]): void {
  const data = BigInt64Array.from(numbers, BigInt);
  writeTensor(g, { name, dtype: 'int64', shape: [numbers.length] }, new Uint8Array(data.buffer));
}

function writeExternal(g: ProtobufWriter, value: Value, { file, begins }: ExternalWeights): void {
  const entries = { location: file, offset: begins.get(value.name)!, length: 4 * sizeOf(value.shape) };
  g.message(5, (t) => {
    for (const d of value.shape) t.varint(1, d);
    t.varint(2, FLOAT).string(8, value.name);
    for (const [key, entry] of Object.entries(entries)) t.message(13, (e) => e.string(1, key).string(2, String(entry)));
    t.varint(14, EXTERNAL);
  });
}
/** TensorProto.DataType and TensorProto.DataLocation. */
const FLOAT = 1;
const EXTERNAL = 1;
const sizeOf = (shape: readonly number[]): number => shape.reduce((product, d) => product * d, 1);

function writeTensor(g: ProtobufWriter, value: Value, raw: Uint8Array): void {
  g.message(5, (t) => {
    for (const d of value.shape) t.varint(1, d);
    t.varint(2, typeCodeOf(value.dtype)).string(8, value.name).bytes(9, raw);
  });
}

function writeValueInfo(g: ProtobufWriter, field: number, value: Value, name: string): void {
  g.message(field, (info) => {
    info.string(1, name).message(2, (type) => {
      type.message(1, (tensor) => {
        tensor.varint(1, typeCodeOf(value.dtype));
        tensor.message(2, (shape) => {
          // A dimension without a value is dynamic.
          for (const d of value.shape)
            shape.message(1, (dimension) => {
              if (d >= 0) dimension.varint(1, d);
              else if (d <= TOKEN_CHUNK) dimension.string(2, `n${d / TOKEN_CHUNK}`);
            });
        });
      });
    });
  });
}
