import type { Floats } from '../../util/floats.ts';
import {
  type Feeds,
  fetchFloats,
  floatsOf,
  floatTensor,
  type MemoryNeed,
  type Runtime,
  type Session,
  scalarTensor,
  type Tensor,
} from '../engine/session.ts';
import { frozenBytes, type Quantization } from '../models/quantization.ts';
import {
  countParameters,
  elementsOf,
  type ParameterArrays,
  type ParameterSpec,
  trainable,
} from '../tensor/parameters.ts';
import { copyTensor, eachPiece, inMemory, pieceReader, sourceOf, type TensorSource } from '../tensor/tensor-source.ts';
import { type AdamwArrays, type SgdArrays, updateAdamw, updateSgd } from './adamw.ts';
import {
  decayOf,
  extraInputOf,
  type InnerOptimizer,
  momentName,
  momentsOf,
  type Rule,
  ruleOf,
  updateGraph,
  updateScalars,
} from './optimizer.ts';
import { gradientName, sumName } from './training-graph.ts';

/** Elements per call of an elementwise update, so that its intermediates stay in the CPU cache. */
const CHUNK_ELEMENTS = 2 ** 18;
const STACK_ELEMENTS = 2 ** 22;

/** Parameters that share an update rule and weight decay, stored in one flat array. Muon groups also share a shape. */
interface Group {
  readonly rule: Rule;
  readonly decay: number;
  readonly specs: readonly ParameterSpec[];
  /** The calls of the optimizer's update graph; empty if a fused kernel updates the group (`adamw` or `sgd`). */
  readonly runs: readonly Run[];
  readonly adamw?: AdamwArrays;
  readonly sgd?: SgdArrays;
}

/** New values of a tensor. A source is read piece by piece, without a copy of the whole. */
type Values = Float32Array | TensorSource;

/** One call of an update graph: its session and its input tensors. */
interface Run {
  readonly session: Session;
  readonly tensors: Record<string, Tensor>;
}

/**
 * Holds the parameters, gradients and optimizer state of a model in training.
 *
 * In CPU memory, each group has one flat array of each kind, updated in place. On a device with its own memory, each
 * parameter is its own group, and updates replace its tensors.
 */
export class ParameterStore {
  readonly #groups: readonly Group[];
  readonly #optimizer: InnerOptimizer;
  readonly #frozen: Feeds;
  /** Inputs and outputs of the gradient graph, by name. On a device they are replaced at each update. */
  readonly #parameters = new Map<string, Tensor>();
  readonly #gradients = new Map<string, Tensor>();
  readonly #moments = new Map<string, Tensor>();
  /** FedProx anchors or SCAFFOLD corrections; otherwise empty. */
  readonly #extraInputs = new Map<string, Tensor>();
  readonly #shared: boolean;

  private constructor(
    optimizer: InnerOptimizer,
    shared: boolean,
    frozen: Feeds,
    groups: (store: ParameterStore) => readonly Group[],
  ) {
    this.#optimizer = optimizer;
    this.#shared = shared;
    this.#frozen = frozen;
    this.#groups = groups(this);
  }

  static async create(
    runtime: Runtime,
    threads: number,
    optimizer: InnerOptimizer,
    specs: readonly ParameterSpec[],
    parameters: ParameterArrays,
  ): Promise<ParameterStore> {
    const trained = specs.filter((spec) => spec.frozen !== true);
    const planned = planGroups(optimizer, trained, runtime.sharedMemory);
    const compiled = new Map<string, Session>();
    const graphless = (rule: Rule): boolean => updatesWithoutGraph(optimizer, rule, runtime.sharedMemory);
    for (const { rule, specs: members, shapes } of planned) {
      for (const shape of graphless(rule) ? [] : shapes) {
        const key = sessionKey(rule, members[0]!, shape);
        if (compiled.has(key)) continue;
        const graph = updateGraph(optimizer, rule, shape, members[0]!);
        const resident = ['next:parameter', ...momentsOf(optimizer, rule).map((moment) => `next:${moment}`)];
        compiled.set(key, await runtime.compile(graph, `${rule} update`, { threads, resident }));
      }
    }
    const frozen = Object.fromEntries(
      specs.flatMap((spec) =>
        spec.frozen === true ? [[spec.name, floatTensor(parameters.get(spec.name)!, spec.shape)] as const] : [],
      ),
    );
    const store = new ParameterStore(optimizer, runtime.sharedMemory, frozen, (self) =>
      planned.map((plan) => self.#allocate(plan, compiled)),
    );
    for (const { name, shape } of trained) {
      const source = sourceOf(parameters, name, shape);
      store.write(name, source);
      store.anchor(name, source);
    }
    return store;
  }

  /** All parameters, including frozen ones, as inputs of the gradient graph. */
  get feeds(): Feeds {
    return { ...this.#frozen, ...Object.fromEntries(this.#parameters) };
  }

  /** The gradients accumulated so far, as inputs of the gradient graph. */
  get sums(): Feeds {
    return Object.fromEntries(
      this.#groups.flatMap(({ specs }) =>
        specs.map(({ name }) => [sumName(name), this.#gradients.get(gradientName(name))!]),
      ),
    );
  }

  /** Output buffers of the gradient graph. With accumulation they alias {@link sums}. */
  get gradients(): Feeds {
    return Object.fromEntries(this.#gradients);
  }

  gradientOf(name: string): Promise<Float32Array> {
    return fetchFloats(this.#gradients.get(gradientName(name))!);
  }

  clearGradients(): void {
    for (const [name, tensor] of this.#gradients) {
      if (this.#shared) (tensor.data as Float32Array).fill(0);
      else {
        this.#gradients.set(name, floatTensor(new Float32Array(tensor.size), tensor.dims));
        tensor.dispose();
      }
    }
  }

  /** Adopts the gradient tensors that a device returned in place of the output buffers. */
  replaceGradients(results: Feeds): void {
    for (const name of this.#gradients.keys()) this.#gradients.set(name, results[name]!);
    for (const { specs, runs } of this.#groups) {
      if (!this.#shared) runs[0]!.tensors.gradient = this.#gradients.get(gradientName(specs[0]!.name))!;
    }
  }

  /** Applies `change` to each gradient in place, copying from and to the device if necessary. */
  async changeGradients(change: (gradient: Float32Array) => void): Promise<void> {
    const changed: Record<string, Tensor> = {};
    for (const [name, tensor] of this.#gradients) {
      const data = this.#shared ? floatsOf(tensor) : (await fetchFloats(tensor)).slice();
      change(data);
      changed[name] = this.#shared ? tensor : floatTensor(data, tensor.dims);
      if (!this.#shared) tensor.dispose();
    }
    this.replaceGradients(changed);
  }

  /** Takes one optimizer step. @see updateScalars */
  async update(scheduleFactor: number, gradientFactor: number, age: number): Promise<void> {
    for (const { rule, decay, specs, runs, adamw, sgd } of this.#groups) {
      const values = updateScalars(this.#optimizer, rule, decay, scheduleFactor, gradientFactor, age);
      if (adamw !== undefined && this.#optimizer.kind !== 'sgd') updateAdamw(adamw, this.#optimizer.betas, values);
      if (sgd !== undefined && this.#optimizer.kind === 'sgd') updateSgd(sgd, this.#optimizer, values);
      const scalars = Object.fromEntries(Object.entries(values).map(([name, x]) => [name, scalarTensor(x)]));
      for (const { session, tensors } of runs) {
        const kinds = ['parameter', ...momentsOf(this.#optimizer, rule)];
        const into = Object.fromEntries(kinds.map((kind) => [`next:${kind}`, tensors[kind]!]));
        const results = await session.run({ ...tensors, ...scalars }, into);
        if (this.#shared) continue;
        for (const kind of kinds) this.#replace(specs[0]!.name, kind, tensors, results[`next:${kind}`]!);
      }
    }
  }

  /** Copies parameters or optimizer state into `packed`, concatenated in the order of `names`. */
  async read(names: readonly string[], packed: Float32Array): Promise<ParameterArrays> {
    const arrays = new Map<string, Float32Array>();
    let offset = 0;
    for (const name of names) {
      const data = await fetchFloats(this.#parameters.get(name) ?? this.#moments.get(name)!);
      packed.set(data, offset);
      arrays.set(name, packed.subarray(offset, offset + data.length));
      offset += data.length;
    }
    return arrays;
  }

  /** Like {@link read}, into an array that may be on disk. */
  async copyTo(names: readonly string[], target: Floats): Promise<void> {
    let offset = 0;
    for (const name of names) {
      const data = await fetchFloats(this.#parameters.get(name) ?? this.#moments.get(name)!);
      target.set(data, offset);
      offset += data.length;
    }
  }

  /**
   * Loads other values of a parameter, for an evaluation. In CPU memory they borrow the parameter's gradient buffer,
   * which is idle between steps, so the result is valid until the next step.
   */
  stage(name: string, source: TensorSource): Tensor {
    if (!this.#shared) return floatTensor(copyOf(source), source.shape);
    const tensor = this.#gradients.get(gradientName(name))!;
    copyTensor(source, floatsOf(tensor));
    return tensor;
  }

  /**
   * Overwrites a parameter in CPU memory or on a device. `keep`, which only CPU memory supports, retains a fraction of
   * the old value or its difference from the given array.
   */
  write(name: string, data: Values, keep: number | Values = 0): void {
    const tensor = this.#parameters.get(name)!;
    if (!this.#shared) {
      this.#replaceParameter(name, floatTensor(copyOf(data), tensor.dims));
      return;
    }
    mix(tensor.data as Float32Array, data, keep);
  }

  /** Like {@link write}, but keeps the fraction `keep` of the local value, downloading it from a GPU if needed. */
  async mix(name: string, data: Values, keep: number | Values): Promise<void> {
    if (this.#shared || keep === 0) return this.write(name, data, keep);
    const own = (await fetchFloats(this.#parameters.get(name)!)).slice();
    mix(own, data, keep);
    this.write(name, own);
  }

  /** Sets a parameter's FedProx anchor. A no-op without a proximal term. */
  anchor(name: string, data: Values): void {
    this.#setExtraInput('anchor', name, data);
  }

  /** Sets a parameter's SCAFFOLD correction. A no-op if the optimizer has none. */
  correct(name: string, data: Float32Array): void {
    this.#setExtraInput('correction', name, data);
  }

  #setExtraInput(kind: ReturnType<typeof extraInputOf>, name: string, data: Values): void {
    const tensor = this.#extraInputs.get(name);
    if (tensor === undefined || kind !== extraInputOf(this.#optimizer)) return;
    if (this.#shared) return mix(floatsOf(tensor), data, 0);
    const fresh = floatTensor(copyOf(data), tensor.dims);
    this.#groups.find(({ specs }) => specs[0]!.name === name)!.runs[0]!.tensors[kind!] = fresh;
    this.#extraInputs.set(name, fresh);
  }

  /** Optimizer state by `parameter:moment`. In CPU memory the arrays are views, not copies. */
  async moments(): Promise<ParameterArrays> {
    const arrays = new Map<string, Float32Array>();
    for (const [key, tensor] of this.#moments) arrays.set(key, await fetchFloats(tensor));
    return arrays;
  }

  /** Parameters by name. In CPU memory the arrays are views, not copies. */
  async parameters(): Promise<ParameterArrays> {
    const arrays = new Map<string, Float32Array>();
    for (const [name, tensor] of this.#parameters) arrays.set(name, await fetchFloats(tensor));
    return arrays;
  }

  /** Like {@link mix}, for the optimizer state tensors in `arrays`. */
  async mixMoments(
    arrays: ParameterArrays,
    keep: (name: string, shape: readonly number[]) => number | Values,
  ): Promise<void> {
    for (const [name, tensor] of this.#moments) {
      if (!arrays.has(name)) continue;
      const own = await fetchFloats(tensor);
      mix(own, sourceOf(arrays, name, tensor.dims), keep(name, tensor.dims));
      if (!this.#shared) this.loadMoments(new Map([[name, own]]));
    }
  }

  loadMoments(arrays: ParameterArrays): void {
    for (const { specs, rule, runs } of this.#groups) {
      for (const { name } of specs) {
        for (const moment of momentsOf(this.#optimizer, rule)) {
          const key = momentName(name, moment);
          const tensor = this.#moments.get(key)!;
          if (!arrays.has(key)) continue;
          const source = sourceOf(arrays, key, tensor.dims);
          if (this.#shared) copyTensor(source, floatsOf(tensor));
          else this.#replace(name, moment, runs[0]!.tensors, floatTensor(copyOf(source), tensor.dims));
        }
      }
    }
  }

  async release(): Promise<void> {
    const sessions = new Set(this.#groups.flatMap(({ runs }) => runs.map(({ session }) => session)));
    for (const session of sessions) await session.release();
  }

  #replace(name: string, kind: string, tensors: Record<string, Tensor>, tensor: Tensor): void {
    tensors[kind] = tensor;
    if (kind === 'parameter') this.#parameters.set(name, tensor);
    else this.#moments.set(momentName(name, kind), tensor);
  }

  #replaceParameter(name: string, tensor: Tensor): void {
    const before = this.#parameters.get(name)!;
    this.#groups.find(({ specs }) => specs[0]!.name === name)!.runs[0]!.tensors.parameter = tensor;
    this.#parameters.set(name, tensor);
    if (before.location !== 'cpu') before.dispose();
  }

  /** Allocates a group's flat arrays and the views that the graphs use. */
  #allocate({ rule, decay, specs, shapes }: GroupPlan, compiled: ReadonlyMap<string, Session>): Group {
    const sizes = shapes.map((shape) => elementsOf({ shape }));
    const total = sizes.reduce((sum, size) => sum + size, 0);
    const extra = extraInputOf(this.#optimizer);
    const kinds = [
      'parameter',
      'gradient',
      ...momentsOf(this.#optimizer, rule),
      ...(extra === undefined ? [] : [extra]),
    ];
    const arrays = new Map(kinds.map((kind) => [kind, new Float32Array(total)]));
    let offset = 0;
    for (const spec of specs) {
      const end = offset + elementsOf(spec);
      for (const kind of kinds) {
        const tensor = floatTensor(arrays.get(kind)!.subarray(offset, end), spec.shape);
        if (kind === 'parameter') this.#parameters.set(spec.name, tensor);
        else if (kind === 'gradient') this.#gradients.set(gradientName(spec.name), tensor);
        else if (kind === extra) this.#extraInputs.set(spec.name, tensor);
        else this.#moments.set(momentName(spec.name, kind), tensor);
      }
      offset = end;
    }
    if (updatesWithoutGraph(this.#optimizer, rule, this.#shared))
      return { rule, decay, specs, runs: [], [rule]: Object.fromEntries(arrays) };
    let begin = 0;
    const runs = shapes.map((shape, i) => {
      const end = begin + sizes[i]!;
      const tensors = Object.fromEntries(
        kinds.map((kind) => [kind, floatTensor(arrays.get(kind)!.subarray(begin, end), shape)]),
      );
      begin = end;
      return { session: compiled.get(sessionKey(rule, specs[0]!, shape))!, tensors };
    });
    return { rule, decay, specs, runs };
  }
}

/** Gradients and optimizer state are allocated but not resident: a trainer that only evaluates never writes them. */
export function storeMemoryNeed(
  optimizer: InnerOptimizer,
  specs: readonly ParameterSpec[],
  quantization: Quantization = 'none',
): MemoryNeed {
  const parameters = countParameters(specs);
  const allocated = trainable(specs).reduce(
    (sum, spec) => sum + elementsOf(spec) * (2 + momentsOf(optimizer, ruleOf(optimizer, spec)).length),
    0,
  );
  const frozen = frozenBytes(specs, quantization);
  return {
    task: 'The model',
    parameters,
    residentBytes: frozen + 4 * countParameters(trainable(specs)),
    allocatedBytes: frozen + 4 * allocated,
  };
}

/** In CPU memory, SGD and AdamW use fused kernels. AdamW with FedProx uses a graph. */
const updatesWithoutGraph = (optimizer: InnerOptimizer, rule: Rule, sharedMemory: boolean): boolean =>
  sharedMemory && (rule === 'sgd' || (rule === 'adamw' && (optimizer.proximal ?? 0) === 0));

const asSource = (values: Values): TensorSource => ('read' in values ? values : inMemory([values.length], values));

function copyOf(values: Values): Float32Array {
  const source = asSource(values);
  const copy = new Float32Array(elementsOf(source));
  copyTensor(source, copy);
  return copy;
}

/** Sets `own` to `values`, keeping the share `keep` of it, or its change since the values `keep`. */
export function mix(own: Float32Array, values: Values, keep: number | Values): void {
  const source = asSource(values);
  if (keep === 0) return copyTensor(source, own);
  if (typeof keep === 'number')
    return eachPiece(source, (data, begin) => {
      const part = own.subarray(begin, begin + data.length);
      for (let i = 0; i < part.length; i++) part[i] = keep * part[i]! + (1 - keep) * data[i]!;
    });
  const readKept = pieceReader(asSource(keep));
  eachPiece(source, (data, begin) => {
    const part = own.subarray(begin, begin + data.length);
    const from = readKept(begin, begin + data.length);
    // This order of operations gives exactly `data[i]` wherever `part[i]` still equals `from[i]`.
    for (let i = 0; i < part.length; i++) part[i] = data[i]! + (part[i]! - from[i]!);
  });
}

interface GroupPlan {
  readonly rule: Rule;
  readonly decay: number;
  readonly specs: readonly ParameterSpec[];
  /** Shapes of the consecutive slices that the update graph runs on. */
  readonly shapes: readonly (readonly number[])[];
}

const sessionKey = (rule: Rule, spec: ParameterSpec, shape: readonly number[]): string =>
  rule === 'muon' ? `muon ${shape.join('×')} ${spec.columnBlocks ?? 1} ${spec.layout}` : `${rule} ${shape.join('×')}`;

function planGroups(optimizer: InnerOptimizer, specs: readonly ParameterSpec[], merge: boolean): readonly GroupPlan[] {
  const groups = new Map<string, ParameterSpec[]>();
  for (const spec of specs) {
    const rule = ruleOf(optimizer, spec);
    const alike = rule === 'muon' ? sessionKey(rule, spec, spec.shape) : rule;
    const key = merge ? `${alike} ${decayOf(optimizer, spec)}` : spec.name;
    groups.set(key, [...(groups.get(key) ?? []), spec]);
  }
  return [...groups.values()].map((members): GroupPlan => {
    const [first] = members;
    const rule = ruleOf(optimizer, first!);
    const total = members.reduce((sum, spec) => sum + elementsOf(spec), 0);
    const merged = rule === 'muon' ? stacks(first!.shape, members.length) : chunks(total);
    const shapes = merge ? merged : [first!.shape];
    return { rule, decay: decayOf(optimizer, first!), specs: members, shapes };
  });
}

/** Shapes of equal chunks; the last may be shorter. */
function chunks(elements: number): readonly (readonly number[])[] {
  if (elements <= CHUNK_ELEMENTS) return [[elements]];
  const whole = Math.floor(elements / CHUNK_ELEMENTS);
  const rest = elements % CHUNK_ELEMENTS;
  const full = Array.from({ length: whole }, () => [CHUNK_ELEMENTS]);
  return rest === 0 ? full : [...full, [rest]];
}

/** Shapes of the batches of matrices for Muon. */
function stacks(shape: readonly number[], count: number): readonly (readonly number[])[] {
  const max = Math.max(1, Math.floor(STACK_ELEMENTS / elementsOf({ shape })));
  return Array.from({ length: Math.ceil(count / max) }, (_, i) => [Math.min(max, count - i * max), ...shape]);
}
