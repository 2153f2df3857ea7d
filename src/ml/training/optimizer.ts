import { Graph } from '../engine/graph.ts';
import type { Builder, Shape, Value } from '../engine/ir/ir.ts';
import type { ParameterSpec, Role } from '../tensor/parameters.ts';

/** Inner optimizer settings. Learning rates are the schedule's peak values. */
export type InnerOptimizer =
  | ({ readonly kind: 'adamw' } & AdamSettings & Common)
  | ({
      readonly kind: 'muon';
      readonly momentum: number;
      /** Learning rate of the AdamW parameters: everything except the hidden matrices, which Muon updates at `rate`. */
      readonly adamRate: number;
      /** Newton–Schulz iterations per update. Default 3. */
      readonly newtonSchulzSteps?: number;
      readonly slowMomentum?: SlowMomentum | undefined;
    } & AdamSettings &
      Common)
  | ({
      readonly kind: 'sgd';
      readonly momentum: number;
      readonly nesterov: boolean;
      /** Add a SCAFFOLD correction to each clipped gradient. The correction starts at zero. */
      readonly corrected?: boolean;
    } & Common);

/** A slow gradient average over several rounds, mixed with Muon's (quasi-hyperbolic; MT-DAO, arXiv 2510.05361). */
export interface SlowMomentum {
  readonly halfLifeSteps: number;
  /** Weight of the slow gradient average in the mix that Muon orthogonalizes. */
  readonly share: number;
}

interface Common {
  readonly rate: number;
  /**
   * μ of FedProx (Li et al., arXiv 1812.06127, section 3.2). The gradient of μ/2 ‖θ − anchor‖² is added after clipping;
   * the anchor is the last global parameters received. Default 0.
   */
  readonly proximal?: number;
  /** Decoupled weight decay (arXiv 1711.05101): one value for all but biases and norms, or a value per role. */
  readonly weightDecay: number | Readonly<Partial<Record<Role, number>>>;
}

interface AdamSettings {
  readonly betas: readonly [number, number];
  readonly epsilon: number;
}

export type Rule = 'adamw' | 'muon' | 'sgd';

export const ruleOf = (optimizer: InnerOptimizer, spec: ParameterSpec): Rule =>
  optimizer.kind === 'muon' ? (spec.role === 'matrix' ? 'muon' : 'adamw') : optimizer.kind;

export function decayOf({ weightDecay }: InnerOptimizer, { role }: ParameterSpec): number {
  if (typeof weightDecay === 'number') return role === 'vector' ? 0 : weightDecay;
  return weightDecay[role] ?? 0;
}

/** The extra read-only input of the update, if any: FedProx's anchor or SCAFFOLD's correction. */
export function extraInputOf(optimizer: InnerOptimizer): 'anchor' | 'correction' | undefined {
  if ((optimizer.proximal ?? 0) > 0) return 'anchor';
  return optimizer.kind === 'sgd' && optimizer.corrected === true ? 'correction' : undefined;
}

/** Names of a rule's optimizer state tensors, each shaped like the parameter. */
export function momentsOf(optimizer: InnerOptimizer, rule: Rule): readonly string[] {
  if (rule === 'adamw') return ['mean', 'square'];
  return optimizer.kind === 'muon' && optimizer.slowMomentum !== undefined ? ['momentum', 'slow'] : ['momentum'];
}

export const momentName = (parameter: string, moment: string): string => `${parameter}:${moment}`;

/**
 * Scalar inputs of a rule's update graph for one step.
 *
 * @param factor the schedule's multiplier on the peak learning rate
 * @param gradientFactor clipping factor divided by the loss scale
 * @param age number of updates including this one, for bias correction
 */
export function updateScalars(
  optimizer: InnerOptimizer,
  rule: Rule,
  decay: number,
  factor: number,
  gradientFactor: number,
  age: number,
): Readonly<Record<string, number>> {
  if (rule === 'adamw' && optimizer.kind !== 'sgd') {
    const [beta1, beta2] = optimizer.betas;
    // The learning rate is a divisor below, so keep it above zero.
    const rate = Math.max(1e-30, factor * (optimizer.kind === 'muon' ? optimizer.adamRate : optimizer.rate));
    const perRate = (1 - beta1 ** age) / rate;
    const pulled = (optimizer.proximal ?? 0) > 0;
    const own = pulled ? 1 : gradientFactor;
    return {
      ...(pulled ? { gradientFactor } : {}),
      fresh1: (1 - beta1) * own,
      fresh2: (1 - beta2) * own ** 2,
      root: perRate / Math.sqrt(1 - beta2 ** age),
      floor: optimizer.epsilon * perRate,
      keep: 1 - rate * decay,
    };
  }
  const rate = factor * optimizer.rate;
  return { gradientFactor, rate, keep: 1 - rate * decay };
}

/**
 * Builds the graph of one update. Inputs: `parameter`, `gradient` and the rule's state, all of `shape`, and the scalars
 * of {@link updateScalars}. Outputs: `next:parameter` and the `next:` state, which may alias their inputs.
 *
 * @param shape any for the elementwise AdamW and SGD; [rows, columns] or [matrices, rows, columns] for Muon
 */
export function updateGraph(optimizer: InnerOptimizer, rule: Rule, shape: Shape, spec: ParameterSpec): Graph {
  const g = new Graph();
  const input = (name: string): Value => g.input(name, 'float32', shape);
  const scalar = (name: string): Value => g.input(name, 'float32', []);
  const product = (a: Value, b: Value): Value => g.one('Mul', [a, b]);
  const sum = (a: Value, b: Value): Value => g.one('Add', [a, b]);
  const parameter = input('parameter');
  const shifted = shiftedGradient(g, optimizer, input, parameter, scalar);
  const gradient = shifted ?? input('gradient');
  if (rule === 'adamw' && optimizer.kind !== 'sgd') {
    const [beta1, beta2] = optimizer.betas;
    const mean = sum(product(input('mean'), g.scalar(beta1)), product(gradient, scalar('fresh1')));
    const fresh = product(product(gradient, gradient), scalar('fresh2'));
    const square = sum(product(input('square'), g.scalar(beta2)), fresh);
    // rate · c₁m / (√(c₂v) + ε), with all scalars folded into the denominator to minimize passes over memory.
    const denominator = sum(product(g.one('Sqrt', [square]), scalar('root')), scalar('floor'));
    g.output('next:parameter', g.one('Sub', [product(parameter, scalar('keep')), g.one('Div', [mean, denominator])]));
    g.output('next:mean', mean);
    g.output('next:square', square);
    return g;
  }
  const momentum = optimizer.kind === 'adamw' ? 0 : optimizer.momentum;
  const scaled = shifted ?? product(gradient, scalar('gradientFactor'));
  const buffer = sum(product(input('momentum'), g.scalar(momentum)), scaled);
  const nesterov = optimizer.kind !== 'sgd' || optimizer.nesterov;
  const ahead = nesterov ? sum(scaled, product(buffer, g.scalar(momentum))) : buffer;
  const { newtonSchulzSteps: steps = NEWTON_SCHULZ_STEPS, slowMomentum } = optimizer.kind === 'muon' ? optimizer : {};
  const mixed = slowMomentum === undefined ? ahead : withSlow(g, slowMomentum, scaled, ahead, momentum);
  const rate = scalar('rate');
  const change = rule === 'muon' ? orthogonalUpdate(g, mixed, spec, steps, rate) : product(ahead, rate);
  g.output('next:parameter', g.one('Sub', [product(parameter, scalar('keep')), change]));
  g.output('next:momentum', buffer);
  return g;
}

/** Updates the slow momentum (an EMA) and mixes it with Muon's momentum `fast`, rescaled by 1 − `momentum`. */
function withSlow(
  g: Graph,
  { halfLifeSteps, share }: SlowMomentum,
  gradient: Value,
  fast: Value,
  momentum: number,
): Value {
  const times = (x: Value, factor: number): Value => g.one('Mul', [x, g.scalar(factor)]);
  const stays = 0.5 ** (1 / halfLifeSteps);
  const slow = g.one('Add', [times(g.input('slow', 'float32', gradient.shape), stays), times(gradient, 1 - stays)]);
  g.output('next:slow', slow);
  return g.one('Add', [times(fast, (1 - share) * (1 - momentum)), times(slow, share)]);
}

/** The clipped gradient plus the FedProx or SCAFFOLD term. Undefined if there is neither. */
function shiftedGradient(
  g: Builder,
  optimizer: InnerOptimizer,
  input: (name: string) => Value,
  parameter: Value,
  scalar: (name: string) => Value,
): Value | undefined {
  const extra = extraInputOf(optimizer);
  if (extra === undefined) return undefined;
  const clipped = g.one('Mul', [input('gradient'), scalar('gradientFactor')]);
  if (extra === 'correction') return g.one('Add', [clipped, input(extra)]);
  const pull = g.one('Mul', [g.one('Sub', [parameter, input(extra)]), g.scalar(optimizer.proximal!)]);
  return g.one('Add', [clipped, pull]);
}

/**
 * Muon (Jordan et al. 2024, kellerjordan.github.io/posts/muon): the semi-orthogonal matrix nearest to the update,
 * scaled by `rate` · √max(1, out / in). Matrices of equal shape are batched.
 */
function orthogonalUpdate(g: Builder, updates: Value, spec: ParameterSpec, steps: number, rate: Value): Value {
  const { shape } = updates;
  const [rows, columns] = shape.slice(-2) as [number, number];
  const count = shape.length === 3 ? shape[0]! : 1;
  const blocks = spec.columnBlocks ?? 1;
  const width = columns / blocks;
  const scale = Math.sqrt(Math.max(1, spec.layout === 'out-in' ? rows / columns : width / rows));
  const factor = g.one('Mul', [rate, g.scalar(scale)]);
  const reshaped = (x: Value, to: Shape): Value => g.one('Reshape', [x], { shape: to });
  if (blocks === 1) return reshaped(orthogonalize(g, reshaped(updates, [count, rows, columns]), steps, factor), shape);
  const apart = g.one('Transpose', [reshaped(updates, [count, rows, blocks, width])], { permutation: [0, 2, 1, 3] });
  const each = orthogonalize(g, reshaped(apart, [count * blocks, rows, width]), steps, factor);
  const together = g.one('Transpose', [reshaped(each, [count, blocks, rows, width])], { permutation: [0, 2, 1, 3] });
  return reshaped(together, shape);
}

/** Coefficients of the quintic iteration, from the same source. */
const [QUINTIC_A, QUINTIC_B, QUINTIC_C] = [3.4445, -4.775, 2.0315] as const;
/** Iterating on c^¼ X makes the Gram matrix H = √c A, and P = aI + H (H + b/√c I) needs no multiplication by c. */
const ITERATE_SCALE = QUINTIC_C ** 0.25;
/** Muon's reference implementation uses five iterations. We use three, as their cost is the same for a small batch. */
const NEWTON_SCHULZ_STEPS = 3;

/** From this aspect ratio on, iterating on the small Gram matrix is cheaper than iterating on X. */
const MIN_GRAM_ASPECT_RATIO = 1.5;

/**
 * Newton–Schulz: X ← P X with P = aI + bA + cA² and A = XXᵀ drives all singular values of X toward 1. A is the Gram
 * matrix of the shorter side, so a tall X is multiplied from the right.
 *
 * For a high aspect ratio, only A is iterated, A ← P A P, and X is multiplied once by the product of all P. The scalar
 * factors are then applied to these small matrices, and ‖X‖² is the trace of A.
 *
 * @param factor a scalar that multiplies the result
 */
function orthogonalize(g: Builder, matrices: Value, steps: number, factor: Value): Value {
  const [count, rows, columns] = matrices.shape as readonly [number, number, number];
  const wide = rows <= columns;
  const side = Math.min(rows, columns);
  const times = (a: Value, b: Value): Value => g.one('Mul', [a, b]);
  const product = (a: Value, b: Value): Value => g.one('MatMul', [a, b]);
  const gramOf = (x: Value): Value => g.one('MatMul', [x, x], wide ? { transB: 1 } : { transA: 1 });
  const apply = (p: Value, x: Value): Value => (wide ? product(p, x) : product(x, p));
  const [aI, bI] = [QUINTIC_A, QUINTIC_B / Math.sqrt(QUINTIC_C)].map((value) => diagonal(g, side, value));
  const polynomial = (gram: Value): Value => g.one('Add', [product(gram, g.one('Add', [gram, bI!])), aI!]);
  /** The factors [count, 1, 1] that give each matrix the norm c^¼, from terms that sum to its squared norm. */
  const normalizer = (terms: Value): Value => {
    const flat = g.one('Reshape', [terms], { shape: [count, terms.shape[1]! * terms.shape[2]!] });
    const squares = g.one('ReduceSum', [flat], { axes: [1], keepDims: 1 });
    const norm = g.one('Add', [g.one('Sqrt', [squares]), g.scalar(1e-7)]);
    return g.one('Reshape', [g.one('Div', [g.scalar(ITERATE_SCALE), norm])], { shape: [count, 1, 1] });
  };
  const last = times(factor, g.scalar(1 / ITERATE_SCALE));
  if (Math.max(rows, columns) < MIN_GRAM_ASPECT_RATIO * side) {
    let x = times(matrices, normalizer(times(matrices, matrices)));
    for (let i = 0; i < steps; i++) x = apply(polynomial(gramOf(x)), x);
    return times(x, last);
  }
  const unscaled = gramOf(matrices);
  const first = normalizer(times(unscaled, diagonal(g, side, 1)));
  let gram = times(unscaled, times(first, first));
  let whole = polynomial(gram);
  for (let i = 1, p = whole; i < steps; i++) {
    gram = product(product(p, gram), p);
    p = polynomial(gram);
    whole = product(p, whole);
  }
  return apply(times(whole, times(first, last)), matrices);
}

function diagonal(g: Builder, side: number, value: number): Value {
  const data = new Float32Array(side * side);
  for (let i = 0; i < side; i++) data[i * side + i] = value;
  return g.constant(data, [side, side]);
}
