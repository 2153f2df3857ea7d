import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { elementsOf, type ParameterArrays } from '../../../ml/tensor/parameters.ts';
import { eachPiece, sourcesOf } from '../../../ml/tensor/tensor-source.ts';
import type { TrainerState } from '../../../ml/training/trainer.ts';
import { HelioError } from '../../../util/errors.ts';

/**
 * Serializes optimizer state for a hand-over: step, age, loss scale and good steps as float64, then the moment tensors
 * as float32, sorted by name.
 */
type OptimizerState = Pick<TrainerState, 'step' | 'age' | 'lossScale' | 'goodSteps' | 'moments'>;

const HEAD = ['step', 'age', 'lossScale', 'goodSteps'] as const;
const HEAD_BYTES = 8 * HEAD.length;

const byName = (moments: ParameterArrays): readonly string[] => [...moments.keys()].sort();

export function packOptimizerState(state: OptimizerState): Uint8Array<ArrayBuffer> {
  const sources = new Map(sourcesOf(state.moments));
  const head = new Float32Array(Float64Array.from(HEAD, (key) => state[key]).buffer);
  const elements = [...sources.values()].reduce((sum, source) => sum + elementsOf(source), head.length);
  const packed = new Float32Array(elements);
  packed.set(head, 0);
  let offset = head.length;
  for (const name of byName(state.moments)) {
    const source = sources.get(name)!;
    eachPiece(source, (piece, begin) => packed.set(piece, offset + begin));
    offset += elementsOf(source);
  }
  return new Uint8Array(packed.buffer);
}

/**
 * @param like optimizer state of the same model and optimizer, which gives the tensor sizes
 * @throws HelioError HELIO-4004 if the size is wrong or the values cannot result from training
 */
export function unpackOptimizerState(bytes: Uint8Array, like: ParameterArrays, inner: Job['inner']): OptimizerState {
  const own = bytes.slice().buffer;
  const names = byName(like);
  const sizes = new Map([...sourcesOf(like)].map(([name, source]) => [name, elementsOf(source)]));
  const elements = [...sizes.values()].reduce((sum, size) => sum + size, 0);
  if (own.byteLength !== HEAD_BYTES + 4 * elements)
    throw impossibleState(`it has ${own.byteLength} bytes instead of ${HEAD_BYTES + 4 * elements}`);
  const [step, age, lossScale, goodSteps] = new Float64Array(own, 0, HEAD.length);
  for (const number of [step!, age!, lossScale!, goodSteps!])
    if (!(number >= 0 && number <= 2 ** 40)) throw impossibleState(`${number} is not a valid step count`);
  let offset = HEAD_BYTES;
  const moments = new Map(
    names.map((name) => {
      const data = new Float32Array(own, offset, sizes.get(name)!);
      offset += data.byteLength;
      return [name, data] as const;
    }),
  );
  requirePlausible(moments, inner);
  return { step: step!, age: age!, lossScale: lossScale!, goodSteps: goodSteps!, moments };
}

/** Rejects optimizer moments too large to come from clipped gradients. Forged ones could steer an island's update. */
function requirePlausible(moments: ParameterArrays, { clipNorm, muonMomentum, sgdMomentum }: Job['inner']): void {
  const squaredNorms = new Map<string, number>();
  for (const [name, data] of moments) {
    const kind = name.slice(name.lastIndexOf(':') + 1);
    // Second moments already are squares, so their sum is the squared norm.
    const sum = kind === 'square' ? sumOf(data) : squaresOf(data);
    squaredNorms.set(kind, (squaredNorms.get(kind) ?? 0) + sum);
  }
  const memory = 1 / (1 - Math.max(muonMomentum, sgdMomentum));
  for (const [kind, squared] of squaredNorms) {
    const length = Math.sqrt(squared);
    const maxNorm = ROUNDING * clipNorm * (kind === 'momentum' ? memory : 1);
    // Also rejects NaN.
    if (!(length <= maxNorm))
      throw impossibleState(`the norm of its ${kind} is ${length}, above the limit of ${maxNorm}`);
  }
}
const ROUNDING = 1.01;

const squaresOf = (data: Float32Array): number => data.reduce((sum, value) => sum + value * value, 0);

/** Returns infinity if any value is negative, which is impossible for a square. */
const sumOf = (data: Float32Array): number =>
  data.reduce((sum, value) => (value >= 0 ? sum + value : Number.POSITIVE_INFINITY), 0);

export const impossibleState = (detail: string): HelioError =>
  new HelioError(
    'HELIO-4004',
    `The optimizer state cannot result from training: ${detail}.`,
    'The update is rejected.',
  );
