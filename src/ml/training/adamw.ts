import { loadWasm } from '../../util/wasm.ts';
import { KERNELS_BASE64 } from './adamw-wasm.ts';

/** Elements copied into kernel memory at a time; small enough to stay in the CPU cache. */
const CHUNK = 4096;

/** Arrays of equal length. The parameter and both moments are updated in place. */
export interface AdamwArrays {
  readonly parameter: Float32Array;
  readonly gradient: Float32Array;
  readonly mean: Float32Array;
  readonly square: Float32Array;
}

/** `anchor` is FedProx's proximal center. `correction` is added to the gradient (SCAFFOLD). */
export interface SgdArrays {
  readonly parameter: Float32Array;
  readonly gradient: Float32Array;
  readonly momentum: Float32Array;
  readonly anchor?: Float32Array;
  readonly correction?: Float32Array;
}

interface Kernel {
  adamw(count: number, ...scalars: readonly number[]): void;
  sgd(count: number, ...scalars: readonly number[]): void;
  plainSgd(count: number, ...scalars: readonly number[]): void;
  readonly places: AdamwArrays;
}

let shared: Kernel | undefined;

/**
 * Fused AdamW (kernels/adamw.ts): one pass over memory instead of the thirteen of `updateGraph`, with bit-identical
 * results.
 *
 * @param scalars from `updateScalars`
 */
export function updateAdamw(
  arrays: AdamwArrays,
  [beta1, beta2]: readonly [number, number],
  scalars: Readonly<Record<string, number>>,
): void {
  shared ??= instantiate();
  const { adamw, places: buffers } = shared;
  const values = ['fresh1', 'fresh2', 'root', 'floor', 'keep'].map((name) => scalars[name]!);
  const [fresh1, fresh2, ...others] = values as [number, number, ...number[]];
  const { length } = arrays.parameter;
  for (let begin = 0; begin < length; begin += CHUNK) {
    const end = Math.min(length, begin + CHUNK);
    for (const kind of ['parameter', 'gradient', 'mean', 'square'] as const)
      buffers[kind].set(arrays[kind].subarray(begin, end));
    adamw(end - begin, beta1, fresh1, beta2, fresh2, ...others);
    for (const kind of ['parameter', 'mean', 'square'] as const)
      arrays[kind].set(buffers[kind].subarray(0, end - begin), begin);
  }
}

/**
 * Fused SGD, bit-identical to `updateGraph`. Federated clients take many small steps, where an unfused update costs as
 * much as the gradient.
 *
 * @param scalars from `updateScalars`
 */
export function updateSgd(
  arrays: SgdArrays,
  {
    momentum,
    nesterov,
    proximal = 0,
  }: { readonly momentum: number; readonly nesterov: boolean; readonly proximal?: number },
  scalars: Readonly<Record<string, number>>,
): void {
  shared ??= instantiate();
  const { sgd, plainSgd, places: buffers } = shared;
  const aside = arrays.anchor ?? arrays.correction;
  const kind = arrays.anchor !== undefined ? 1 : arrays.correction !== undefined ? 2 : 0;
  const { gradientFactor, rate, keep } = scalars as { gradientFactor: number; rate: number; keep: number };
  const { length } = arrays.parameter;
  // With momentum 0 the buffer is never read, so skip it.
  const isPlain = momentum === 0 && aside === undefined;
  for (let begin = 0; begin < length; begin += CHUNK) {
    const end = Math.min(length, begin + CHUNK);
    buffers.parameter.set(arrays.parameter.subarray(begin, end));
    buffers.gradient.set(arrays.gradient.subarray(begin, end));
    if (isPlain) {
      plainSgd(end - begin, gradientFactor, rate, keep);
      arrays.parameter.set(buffers.parameter.subarray(0, end - begin), begin);
      continue;
    }
    buffers.mean.set(arrays.momentum.subarray(begin, end));
    if (aside !== undefined) buffers.square.set(aside.subarray(begin, end));
    sgd(end - begin, gradientFactor, rate, keep, momentum, Number(nesterov), kind, proximal);
    arrays.parameter.set(buffers.parameter.subarray(0, end - begin), begin);
    arrays.momentum.set(buffers.mean.subarray(0, end - begin), begin);
  }
}

function instantiate(): Kernel {
  const { exports, buffer, place } = loadWasm(KERNELS_BASE64);
  const floats = (name: string): Float32Array => new Float32Array(buffer, place(name), CHUNK);
  return {
    adamw: exports.adamw as Kernel['adamw'],
    sgd: exports.sgd as Kernel['sgd'],
    plainSgd: exports.plainSgd as Kernel['plainSgd'],
    places: {
      parameter: floats('PARAMETER'),
      gradient: floats('GRADIENT'),
      mean: floats('MEAN'),
      square: floats('SQUARE'),
    },
  };
}
