import type { ParameterArrays } from '../ml/tensor/parameters.ts';
import type { TrainerState } from '../ml/training/trainer.ts';
import type { Job } from '../protocol/run-file.ts';
import { HelioError } from '../util/errors.ts';

/** What an optimizer remembers at a step boundary, as bytes: place, age, loss scale and good steps as doubles, then its moments in the order of their names, float32. */
type Remembered = Pick<TrainerState, 'step' | 'age' | 'lossScale' | 'goodSteps' | 'moments'>;

const HEAD = ['step', 'age', 'lossScale', 'goodSteps'] as const;
const HEAD_BYTES = 8 * HEAD.length;

const byName = (moments: ParameterArrays): readonly string[] => [...moments.keys()].sort();

export function packMoments(state: Remembered): Uint8Array<ArrayBuffer> {
  const names = byName(state.moments);
  const elements = names.reduce((sum, name) => sum + state.moments.get(name)!.length, 0);
  const buffer = new ArrayBuffer(HEAD_BYTES + 4 * elements);
  new Float64Array(buffer, 0, HEAD.length).set(HEAD.map((key) => state[key]));
  const numbers = new Float32Array(buffer, HEAD_BYTES);
  let offset = 0;
  for (const name of names) {
    const data = state.moments.get(name)!;
    numbers.set(data, offset);
    offset += data.length;
  }
  return new Uint8Array(buffer);
}

/**
 * @param like moments of the same model and optimizer
 * @throws HelioError HELIO-4004 when they are of another length, or of numbers that no training leads to
 */
export function unpackMoments(bytes: Uint8Array, like: ParameterArrays, inner: Job['inner']): Remembered {
  const own = bytes.slice().buffer;
  const names = byName(like);
  const elements = names.reduce((sum, name) => sum + like.get(name)!.length, 0);
  if (own.byteLength !== HEAD_BYTES + 4 * elements)
    throw impossible(`they have ${own.byteLength} bytes instead of ${HEAD_BYTES + 4 * elements}`);
  const [step, age, lossScale, goodSteps] = new Float64Array(own, 0, HEAD.length);
  for (const number of [step!, age!, lossScale!, goodSteps!])
    if (!(number >= 0 && number <= 2 ** 40)) throw impossible(`${number} is no count of steps`);
  let offset = HEAD_BYTES;
  const moments = new Map(
    names.map((name) => {
      const data = new Float32Array(own, offset, like.get(name)!.length);
      offset += data.byteLength;
      return [name, data] as const;
    }),
  );
  requirePossible(moments, inner);
  return { step: step!, age: age!, lossScale: lossScale!, goodSteps: goodSteps!, moments };
}

/**
 * Moments are sums of gradients that were clipped, and so have a length that they cannot exceed. With longer ones an island could decide where it goes without a look at its
 * data: what it adds then would not count.
 */
function requirePossible(moments: ParameterArrays, { clipNorm, muonMomentum, sgdMomentum }: Job['inner']): void {
  const lengths = new Map<string, number>();
  for (const [name, data] of moments) {
    const kind = name.slice(name.lastIndexOf(':') + 1);
    // Squares of gradients add up to the square of their length.
    const sum = kind === 'square' ? sumOf(data) : squaresOf(data);
    lengths.set(kind, (lengths.get(kind) ?? 0) + sum);
  }
  const memory = 1 / (1 - Math.max(muonMomentum, sgdMomentum));
  for (const [kind, squared] of lengths) {
    const length = Math.sqrt(squared);
    const most = ROUNDING * clipNorm * (kind === 'momentum' ? memory : 1);
    // Also where it is no number.
    if (!(length <= most)) throw impossible(`their ${kind} has the length ${length}, and ${most} is the most`);
  }
}
const ROUNDING = 1.01;

const squaresOf = (data: Float32Array): number => data.reduce((sum, value) => sum + value * value, 0);

/** Infinite where one is below zero, as no square is. */
const sumOf = (data: Float32Array): number =>
  data.reduce((sum, value) => (value >= 0 ? sum + value : Number.POSITIVE_INFINITY), 0);

const impossible = (detail: string): HelioError =>
  new HelioError('HELIO-4004', `The moments are none that training leads to: ${detail}.`, 'Nothing of it is believed.');
