import {
  floatsOf,
  floatTensor,
  intTensor,
  type Runtime,
  type Session,
  scalarTensor,
  type Tensor,
} from '../engine/session.ts';
import { nextCache, specsOf } from '../inference/generate.ts';
import type { LanguageConfig } from '../models/model.ts';
import { isQuantized, type Quantization, quantizedFeeds } from '../models/quantization.ts';
import { elementsOf, type ParameterArrays } from '../tensor/parameters.ts';
import { copyTensor, sourceOf } from '../tensor/tensor-source.ts';
import { type DecoderGraph, decoderGraph } from './decoder-graph.ts';
import type { BatchDecoder, SampledToken } from './group-generator.ts';

export interface EmbeddedDecoderOptions {
  /** The CPU runtime. */
  readonly runtime: Runtime;
  readonly model: LanguageConfig;
  readonly threads: number;
  /** int8 takes a quarter of the memory, but changes the log-probabilities. Default none. */
  readonly quantization?: Quantization;
  /** Limit on the KV cache, and thereby on the batch size. One sequence is always allowed. */
  readonly maxCacheBytes?: number;
}

export const DEFAULT_CACHE_BYTES = 192 * 2 ** 20;
/** Larger batches are no faster per token on a CPU, and a pause would wait longer for a forward pass. */
const MAX_ROWS = 64;

/**
 * Batched decoding in ONNX Runtime. Row 0 of the KV cache holds the latest prompt, and the batch follows it. A group's
 * rows start as copies of row 0, and the next prompt reuses the prefix that it shares, such as a system message.
 */
export class EmbeddedDecoder implements BatchDecoder {
  readonly contextLength: number;
  readonly vocabularySize: number;
  readonly #options: EmbeddedDecoderOptions;
  readonly #session: Session;
  readonly #layout: Omit<DecoderGraph, 'graph'>;
  #weights: Record<string, Tensor> = {};
  /** One array for each name in `#layout.caches`, [rows, key heads, capacity, head width]. */
  #caches: readonly Float32Array[] = [];
  #capacity = 0;
  #probabilities = new Float32Array(0);
  #temperature = 1;
  #prompt: readonly number[] = [];
  /** The number of cached tokens in each row of the batch. */
  #lengths: number[] = [];

  private constructor(options: EmbeddedDecoderOptions, session: Session, layout: Omit<DecoderGraph, 'graph'>) {
    this.contextLength = options.model.contextLength;
    this.vocabularySize = options.model.vocabularySize;
    this.#options = options;
    this.#session = session;
    this.#layout = layout;
  }

  /** @param parameters are copied; lazy ones are read a few rows at a time */
  static async create(options: EmbeddedDecoderOptions, parameters: ParameterArrays): Promise<EmbeddedDecoder> {
    const { runtime, model, threads, quantization = 'none' } = options;
    const { graph, ...layout } = decoderGraph(model, quantization);
    const resident = layout.caches.map(nextCache);
    const session = await runtime.compile(graph, 'batched decoding', { threads, resident, asBuilt: true });
    const decoder = new EmbeddedDecoder(options, session, layout);
    await decoder.load(parameters);
    return decoder;
  }

  async load(parameters: ParameterArrays): Promise<void> {
    const { model, quantization = 'none' } = this.#options;
    for (const spec of specsOf(model)) {
      const { name, shape } = spec;
      if (!parameters.has(name)) continue;
      if (isQuantized(spec, quantization)) {
        Object.assign(this.#weights, quantizedFeeds([spec], parameters, quantization));
        continue;
      }
      // Overwrite in place, so that two versions are never held at once.
      this.#weights[name] ??= floatTensor(new Float32Array(elementsOf(spec)), shape);
      copyTensor(sourceOf(parameters, name, shape), floatsOf(this.#weights[name]));
    }
  }

  async reset(sequences: number, maxLength: number, temperature: number): Promise<number> {
    const { caches, keyHeads, headWidth } = this.#layout;
    const rowElements = keyHeads * maxLength * headWidth;
    const budget = Math.floor((this.#options.maxCacheBytes ?? DEFAULT_CACHE_BYTES) / 4 / caches.length);
    const rows = Math.max(1, Math.min(sequences, MAX_ROWS, Math.floor(budget / rowElements) - 1));
    // Allocate the whole budget once: pages become resident only when written, and no old cache awaits collection.
    if ((this.#caches[0]?.length ?? 0) < (rows + 1) * rowElements) {
      const largest = (MAX_ROWS + 1) * keyHeads * this.contextLength * headWidth;
      this.#caches = caches.map(() => new Float32Array(Math.max(Math.min(budget, largest), 2 * rowElements)));
    }
    if (this.#probabilities.length === 0) this.#probabilities = new Float32Array(MAX_ROWS * this.vocabularySize);
    this.#capacity = maxLength;
    this.#temperature = temperature;
    this.#prompt = [];
    this.#lengths = [];
    return rows;
  }

  async prefill(prompt: readonly number[], draws: readonly number[]): Promise<readonly SampledToken[]> {
    let shared = 0;
    // The last token always runs, because its probabilities are needed.
    while (shared < prompt.length - 1 && prompt[shared] === this.#prompt[shared]) shared++;
    for (let begin = shared; begin < prompt.length; begin += MAX_ROWS) {
      const tokens = prompt.slice(begin, begin + MAX_ROWS);
      const positions = tokens.map((_, i) => begin + i);
      await this.#forward(0, tokens, positions, [tokens.length - 1]);
    }
    this.#prompt = prompt;
    return draws.map((draw) => {
      this.#copyRow(0, this.#lengths.push(prompt.length), prompt.length);
      return this.#sample(0, draw);
    });
  }

  drop(row: number): void {
    const length = this.#lengths.pop()!;
    if (row === this.#lengths.length) return;
    this.#copyRow(this.#lengths.length + 1, row + 1, length);
    this.#lengths[row] = length;
  }

  async decode(tokens: readonly number[], draws: readonly number[]): Promise<readonly SampledToken[]> {
    await this.#forward(1, tokens, this.#lengths, [...tokens.keys()]);
    this.#lengths = this.#lengths.map((length) => length + 1);
    return draws.map((draw, row) => this.#sample(row, draw));
  }

  async release(): Promise<void> {
    [this.#weights, this.#caches] = [{}, []];
    await this.#session.release();
  }

  /** Runs `decoderGraph` on the cache's rows from `firstRow` on, one for each entry of `last`. */
  async #forward(
    firstRow: number,
    tokens: readonly number[],
    positions: readonly number[],
    last: readonly number[],
  ): Promise<void> {
    const { caches, keyHeads, headWidth } = this.#layout;
    const sequences = last.length;
    const rowElements = keyHeads * this.#capacity * headWidth;
    const feeds: Record<string, Tensor> = {
      ...this.#weights,
      tokens: integers(tokens, [1, tokens.length]),
      positions: integers(positions),
      layout: integers([sequences, tokens.length / sequences, -1]),
      last: integers(last),
      length: integers([Math.max(...positions) + 1], []),
      inverseTemperature: scalarTensor(this.#temperature === 0 ? 1 : 1 / this.#temperature),
    };
    const probabilities = this.#probabilities.subarray(0, sequences * this.vocabularySize);
    const into: Record<string, Tensor> = {
      probabilities: floatTensor(probabilities, [sequences, this.vocabularySize]),
    };
    for (const [i, name] of caches.entries()) {
      const rows = this.#caches[i]!.subarray(firstRow * rowElements, (firstRow + sequences) * rowElements);
      feeds[name] = floatTensor(rows, [sequences, keyHeads, this.#capacity, headWidth]);
      into[nextCache(name)] = feeds[name];
    }
    await this.#session.run(feeds, into);
  }

  #copyRow(from: number, to: number, length: number): void {
    const { keyHeads, headWidth } = this.#layout;
    const offset = (row: number, head: number): number => (row * keyHeads + head) * this.#capacity * headWidth;
    for (const cache of this.#caches)
      for (let head = 0; head < keyHeads; head++)
        cache.copyWithin(offset(to, head), offset(from, head), offset(from, head) + length * headWidth);
  }

  #sample(row: number, draw: number): SampledToken {
    const probabilities = this.#probabilities.subarray(row * this.vocabularySize, (row + 1) * this.vocabularySize);
    const token = this.#temperature === 0 ? argmax(probabilities) : quantile(probabilities, draw);
    return { token, logProb: Math.log(probabilities[token]!) };
  }
}

const integers = (values: readonly number[], shape: readonly number[] = [values.length]): Tensor =>
  intTensor(BigInt64Array.from(values, BigInt), shape);

function argmax(probabilities: Float32Array): number {
  let best = 0;
  for (let i = 1; i < probabilities.length; i++) if (probabilities[i]! > probabilities[best]!) best = i;
  return best;
}

/** The first index at which the cumulative sum exceeds `draw`. Rounding can leave the total just below it. */
function quantile(probabilities: Float32Array, draw: number): number {
  let sum = 0;
  for (let i = 0; i < probabilities.length; i++) {
    sum += probabilities[i]!;
    if (sum > draw) return i;
  }
  return argmax(probabilities);
}
