import { type Random, seededRandom } from '../../../src/util/random.ts';

/** A small classifier with one hidden ReLU layer, its data and its optimizers, for simulated islands. */

export const [INPUTS, HIDDEN, CLASSES] = [8, 16, 4];
const [HIDDEN_BIAS, OUTPUT] = [INPUTS * HIDDEN, (INPUTS + 1) * HIDDEN];
const OUTPUT_BIAS = OUTPUT + HIDDEN * CLASSES;
export const PARAMETERS = OUTPUT_BIAS + CLASSES;
export const BATCH = 16;

export interface Example {
  readonly features: Float32Array;
  readonly label: number;
}

export interface Distribution {
  readonly classes: readonly number[];
  /** The standard deviation of the noise on the teacher's logits, which blurs the borders between classes. */
  readonly noise: number;
  /** The mean of the first feature. */
  readonly shift: number;
}

const normals = (random: Random, length: number, scale = 1): Float32Array =>
  Float32Array.from({ length }, () => scale * random.normal());

const TEACHER = Array.from({ length: CLASSES }, (_, label) => normals(seededRandom(7, label), INPUTS));
const argmax = (values: ArrayLike<number>): number => Array.from(values).indexOf(Math.max(...Array.from(values)));

export function examplesOf({ classes, noise, shift }: Distribution, count: number, random: Random): Example[] {
  const examples: Example[] = [];
  while (examples.length < count) {
    const features = normals(random, INPUTS);
    features[0]! += shift;
    const logits = TEACHER.map((row) => row.reduce((sum, w, i) => sum + w * features[i]!, noise * random.normal()));
    if (classes.includes(argmax(logits))) examples.push({ features, label: argmax(logits) });
  }
  return examples;
}

export const initialWeights = (): Float32Array => normals(seededRandom(11), PARAMETERS, 0.2);

/** Rounds to the eight significant bits of bfloat16. */
export function inBfloat16(weights: Float32Array): Float32Array {
  const bits = new Uint32Array(weights.slice().buffer);
  return new Float32Array(bits.map((each) => (each + 0x8000) & 0xffff_0000).buffer);
}

const hidden = new Float64Array(HIDDEN);
const logits = new Float64Array(CLASSES);

/** The cross-entropy of one example. Leaves its activations in `hidden`, and its log-probabilities in `logits`. */
function forward(weights: Float32Array, { features, label }: Example): number {
  for (let h = 0; h < HIDDEN; h++) {
    let sum = weights[HIDDEN_BIAS + h]!;
    for (let i = 0; i < INPUTS; i++) sum += weights[h * INPUTS + i]! * features[i]!;
    hidden[h] = Math.max(0, sum);
  }
  let [max, total] = [Number.NEGATIVE_INFINITY, 0];
  for (let c = 0; c < CLASSES; c++) {
    let sum = weights[OUTPUT_BIAS + c]!;
    for (let h = 0; h < HIDDEN; h++) sum += weights[OUTPUT + c * HIDDEN + h]! * hidden[h]!;
    logits[c] = sum;
    max = Math.max(max, sum);
  }
  for (let c = 0; c < CLASSES; c++) total += Math.exp(logits[c]! - max);
  const normalizer = max + Math.log(total);
  for (let c = 0; c < CLASSES; c++) logits[c]! -= normalizer;
  return -logits[label]!;
}

export function evaluate(weights: Float32Array, examples: readonly Example[]) {
  let [lossSum, correct] = [0, 0];
  for (const example of examples) {
    lossSum += forward(weights, example);
    if (logits.every((each) => each <= logits[example.label]!)) correct++;
  }
  return { lossSum, correct, tokens: examples.length, loss: lossSum / examples.length };
}

/** The mean loss of a random batch, and its gradient. */
export function backward(weights: Float32Array, examples: readonly Example[], random: Random) {
  const gradient = new Float32Array(PARAMETERS);
  let loss = 0;
  for (let row = 0; row < BATCH; row++) {
    const example = examples[random.integer(examples.length)]!;
    loss += forward(weights, example) / BATCH;
    for (let c = 0; c < CLASSES; c++) {
      logits[c] = (Math.exp(logits[c]!) - Number(c === example.label)) / BATCH;
      gradient[OUTPUT_BIAS + c]! += logits[c]!;
    }
    for (let h = 0; h < HIDDEN; h++) {
      if (hidden[h] === 0) continue;
      let error = 0;
      for (let c = 0; c < CLASSES; c++) {
        gradient[OUTPUT + c * HIDDEN + h]! += logits[c]! * hidden[h]!;
        error += logits[c]! * weights[OUTPUT + c * HIDDEN + h]!;
      }
      gradient[HIDDEN_BIAS + h]! += error;
      for (let i = 0; i < INPUTS; i++) gradient[h * INPUTS + i]! += error * example.features[i]!;
    }
  }
  return { loss, gradient };
}

/** The middle of each optimizer's usual learning rates for this network. */
export const RATES = { adam: 5e-3, momentum: 1e-2, sgd: 3e-2 } as const;

export type Optimizer = (weights: Float32Array, gradient: Float32Array, rateFactor: number) => void;

/** @param beta2 the decay of Adam's second moment */
export function optimizerOf(name: keyof typeof RATES, beta2 = 0.999): Optimizer {
  const [first, second] = [new Float32Array(PARAMETERS), new Float32Array(PARAMETERS)];
  let steps = 0;
  return (weights, gradient, rateFactor) => {
    steps++;
    const [rate, firstBias, secondBias] = [RATES[name] * rateFactor, 1 - 0.9 ** steps, 1 - beta2 ** steps];
    for (let i = 0; i < PARAMETERS; i++) {
      const g = gradient[i]!;
      first[i] = 0.9 * first[i]! + g;
      second[i] = beta2 * second[i]! + (1 - beta2) * g * g;
      const adam = (0.1 * first[i]!) / firstBias / (Math.sqrt(second[i]! / secondBias) + 1e-8);
      weights[i]! -= rate * (name === 'adam' ? adam : name === 'momentum' ? first[i]! : g);
    }
  };
}
