import type { Message } from '../../data/chat/conversation.ts';
import { questionOf, turnEndOf } from '../../data/chat/encode-chat.ts';
import { type ReplyPiece, ReplyStream } from '../../data/text/reply-stream.ts';
import type { TextStream } from '../../data/text/text-stream.ts';
import type { Tokenizer } from '../../data/tokenizer.ts';
import { seededRandom } from '../../util/random.ts';
import { Graph } from '../engine/graph.ts';
import type { Builder, Value } from '../engine/ir/ir.ts';
import {
  type Feeds,
  fetchFloats,
  floatTensor,
  intTensor,
  type Runtime,
  type Session,
  type Tensor,
} from '../engine/session.ts';
import { forwardPass, type PassMode } from '../models/forward-pass.ts';
import type { ModelConfig } from '../models/model.ts';
import { keyValueWidth, type LanguageConfig, loraOf, outputsOf, parametersOf, withContext } from '../models/model.ts';
import { declareParameters, isQuantized, type Quantization, quantizedFeeds } from '../models/quantization.ts';
import { elementsOf, type ParameterArrays, type ParameterSpec, trainable } from '../tensor/parameters.ts';
import { blockwiseAttention } from './blockwise-attention.ts';
import type { InferenceEngine } from './inference-engine.ts';
import { draw, type SamplingOptions } from './sampling.ts';

export const cacheNames = (layer: number) => ({ key: `key:${layer}`, value: `value:${layer}` });

/** Output name of the updated cache for the input `name`. */
export const nextCache = (name: string): string => `next:${name}`;

/**
 * Prefill graph. Input: `tokens` int64 [1, context]; positions after the prompt are padding. Outputs: the `next:` keys
 * and values of every layer, [context, key width].
 */
export function prefillGraph(model: LanguageConfig, quantization: Quantization = 'none', isPrecise = true): Graph {
  const graph = new Graph();
  const attention = blockwiseAttention(graph, model.contextLength);
  let layer = 0;
  const mode: PassMode = {
    attend(g, q, k, v) {
      const { key, value } = cacheNames(layer++);
      const shape = [model.contextLength, keyValueWidth(model)];
      graph.output(nextCache(key), g.one('Reshape', [k], { shape }));
      graph.output(nextCache(value), g.one('Reshape', [v], { shape }));
      return attention(g, q, k, v);
    },
    atPositions: (_, table) => table,
    dropout: (_, x) => x,
  };
  build(graph, model, [1, model.contextLength], mode, quantization, isPrecise);
  return graph;
}

/**
 * Decode graph for one token. Inputs: `tokens` int64 [1, 1], `position` int64 [1], the additive mask `visible` [1, 1,
 * context], and every layer's KV cache. Outputs: `logits` [1, vocabulary] and the updated caches, which may alias the
 * inputs.
 */
export function decodeGraph(model: LanguageConfig, quantization: Quantization = 'none', isPrecise = true): Graph {
  const graph = new Graph();
  const position = graph.input('position', 'int64', [1]);
  const visible = graph.input('visible', 'float32', [1, 1, model.contextLength]);
  let layer = 0;
  const mode: PassMode = {
    attend: (g, q, k, v) => cachedAttention(graph, g, layer++, model, q, k, v, position, visible),
    atPositions: (g, table) => g.one('Gather', [table, position]),
    dropout: (_, x) => x,
  };
  graph.output('logits', build(graph, model, [1, 1], mode, quantization, isPrecise));
  return graph;
}

/** Generation trains nothing, so a model without adapters counts as a frozen base. */
export const specsOf = (model: ModelConfig): readonly ParameterSpec[] =>
  parametersOf(model).map((spec) => (loraOf(model) === undefined ? { ...spec, frozen: true } : spec));

function weightFeeds(specs: readonly ParameterSpec[], parameters: ParameterArrays, quantization: Quantization): Feeds {
  const floats = specs.filter((spec) => !isQuantized(spec, quantization));
  return {
    ...Object.fromEntries(floats.map(({ name, shape }) => [name, floatTensor(parameters.get(name)!, shape)])),
    ...quantizedFeeds(specs, parameters, quantization),
  };
}

/** The memory of a generator's weights. */
export const weightBytes = (model: LanguageConfig, quantization: Quantization): number =>
  specsOf(model).reduce((sum, spec) => sum + (isQuantized(spec, quantization) ? 1 : 4) * elementsOf(spec), 0);

function build(
  graph: Graph,
  model: LanguageConfig,
  shape: readonly number[],
  mode: PassMode,
  quantization: Quantization,
  isPrecise: boolean,
): Value {
  const tokens = graph.input('tokens', 'int64', shape);
  const specs = specsOf(model);
  const { values, int8 } = declareParameters(graph, specs, quantization, isPrecise);
  return outputsOf(forwardPass(graph, specs, values, loraOf(model), mode, int8), model, tokens);
}

/** Attention of one position to the cached ones and itself. q is [1, 1, heads, width], k and v [1, 1, key heads, width]. */
function cachedAttention(
  graph: Graph,
  g: Builder,
  layer: number,
  model: LanguageConfig,
  q: Value,
  k: Value,
  v: Value,
  position: Value,
  visible: Value,
): Value {
  const [, , heads, headWidth] = q.shape as readonly [number, number, number, number];
  const keyHeads = k.shape[2]!;
  const context = model.contextLength;
  const place = g.one('Reshape', [position], { shape: [1, 1] });
  const extended = (name: string, fresh: Value): Value => {
    const cache = graph.input(name, 'float32', [context, keyHeads * headWidth]);
    const row = g.one('Reshape', [fresh], { shape: [1, keyHeads * headWidth] });
    const next = g.one('SetRows', [cache, place, row]);
    graph.output(nextCache(name), next);
    return g.one('Reshape', [next], { shape: [context, keyHeads, headWidth] });
  };
  const { key, value } = cacheNames(layer);
  const keys = g.one('Transpose', [extended(key, k)], { permutation: [1, 2, 0] });
  const values = g.one('Transpose', [extended(value, v)], { permutation: [1, 0, 2] });
  const grouped = g.one('Reshape', [q], { shape: [keyHeads, heads / keyHeads, headWidth] });
  const scores = g.one('Mul', [g.one('MatMul', [grouped, keys]), g.scalar(1 / Math.sqrt(headWidth))]);
  const p = g.one('Softmax', [g.one('Add', [scores, visible])]);
  return g.one('Reshape', [g.one('MatMul', [p, values])], { shape: [1, heads * headWidth] });
}

export interface GenerateOptions extends SamplingOptions {
  readonly prompt: string;
  /** Format the prompt as a user message with the chat template. */
  readonly chat?: boolean | undefined;
  /** With `chat`: the messages before the prompt. */
  readonly history?: readonly Message[] | undefined;
  readonly tokens: number;
  readonly seed: number;
  readonly threads: number;
}

const MASKED = -1e9;

/** The smallest graphs. Prefill computes all its positions, and decoding attends to its whole cache. */
const MIN_POSITIONS = { prefill: 32, decoding: 256 } as const;
/** A longer prefill frees its activations instead of keeping their memory for the next prompt. */
const MAX_KEPT_POSITIONS = 512;

/** The keys and values of every layer, each [size, key width]. */
interface Cache {
  readonly size: number;
  readonly tensors: Record<string, Tensor>;
}

/** Autoregressive generation with a KV cache. Graphs and the cache grow with the text, up to the model's context. */
export class Generator {
  readonly #runtime: Runtime;
  readonly #model: LanguageConfig;
  readonly #threads: number;
  readonly #quantization: Quantization;
  readonly #isPrecise: boolean;
  readonly #sessions = new Map<string, Session>();
  #weights: Feeds;

  private constructor(
    runtime: Runtime,
    model: LanguageConfig,
    weights: Feeds,
    threads: number,
    quantization: Quantization,
    isPrecise: boolean,
  ) {
    this.#runtime = runtime;
    this.#model = model;
    this.#weights = weights;
    this.#threads = threads;
    this.#quantization = quantization;
    this.#isPrecise = isPrecise;
  }

  /**
   * @param quantization int8 takes a quarter of the memory, and reads lazy parameters a few rows at a time
   * @param isPrecise see `Int8Matrix.precise`
   */
  static async create(
    runtime: Runtime,
    model: LanguageConfig,
    parameters: ParameterArrays,
    threads: number,
    quantization: Quantization = 'none',
    isPrecise = true,
  ): Promise<Generator> {
    const weights = weightFeeds(specsOf(model), parameters, quantization);
    return new Generator(runtime, model, weights, threads, quantization, isPrecise);
  }

  /** Replaces the adapters of a LoRA model, and keeps its base. */
  loadAdapters(parameters: ParameterArrays): void {
    this.#weights = { ...this.#weights, ...weightFeeds(trainable(specsOf(this.#model)), parameters, 'none') };
  }

  /** Generates tokens forever after `ids` (not empty). When the context is full, prefills its newer half again. */
  async *continue(ids: readonly number[], options: SamplingOptions, seed: number): AsyncGenerator<number> {
    const { contextLength } = this.#model;
    const random = seededRandom(seed);
    let window = ids.slice(-contextLength);
    let cache = await this.#prefill(window.slice(0, -1));
    for (;;) {
      cache = await this.#resized(cache, this.#sizeFor('decoding', window.length));
      const logits = await this.#step(window.at(-1)!, window.length - 1, cache);
      const next = draw(logits, options, random.uniform());
      yield next;
      window.push(next);
      if (window.length <= contextLength) continue;
      window = window.slice(-Math.max(1, Math.floor(contextLength / 2)));
      cache = await this.#prefill(window.slice(0, -1));
    }
  }

  async release(): Promise<void> {
    this.#weights = {};
    for (const session of this.#sessions.values()) await session.release();
    this.#sessions.clear();
  }

  /** A power of two or 1.5 times one, so that few graphs are compiled. */
  #sizeFor(kind: keyof typeof MIN_POSITIONS, tokens: number): number {
    const needed = Math.max(MIN_POSITIONS[kind], tokens);
    const size = 2 ** Math.ceil(Math.log2(needed));
    return Math.min(this.#model.contextLength, 0.75 * size >= needed ? 0.75 * size : size);
  }

  async #session(kind: keyof typeof MIN_POSITIONS, size: number): Promise<Session> {
    const key = `${kind} ${size}`;
    if (!this.#sessions.has(key)) {
      const graph = (kind === 'prefill' ? prefillGraph : decodeGraph)(
        withContext(this.#model, size),
        this.#quantization,
        this.#isPrecise,
      );
      const savesMemory = kind === 'prefill' && size > MAX_KEPT_POSITIONS;
      // Optimizing an int8 graph doubles the time to compile it, and does not make it faster.
      const options = { threads: this.#threads, savesMemory, asBuilt: this.#quantization === 'int8' };
      this.#sessions.set(key, await this.#runtime.compile(graph, kind, options));
    }
    return this.#sessions.get(key)!;
  }

  /** Computes the KV cache of `ids`. */
  async #prefill(ids: readonly number[]): Promise<Cache> {
    const size = this.#sizeFor('prefill', ids.length);
    const tokens = new BigInt64Array(size);
    tokens.set(ids.map(BigInt));
    const session = await this.#session('prefill', size);
    const results = await session.run({ ...this.#weights, tokens: intTensor(tokens, [1, size]) });
    const names = Array.from({ length: this.#model.layers }, (_, layer) => Object.values(cacheNames(layer))).flat();
    return { size, tensors: Object.fromEntries(names.map((name) => [name, results[nextCache(name)]!])) };
  }

  /** Grows the cache in place, one tensor at a time. */
  async #resized({ size: before, tensors }: Cache, size: number): Promise<Cache> {
    const width = keyValueWidth(this.#model);
    for (const name of size === before ? [] : Object.keys(tensors)) {
      const grown = new Float32Array(size * width);
      grown.set(await fetchFloats(tensors[name]!));
      tensors[name] = floatTensor(grown, [size, width]);
    }
    return { size, tensors };
  }

  /** Decodes one token: returns the next logits and updates the KV cache. */
  async #step(id: number, position: number, { size, tensors }: Cache): Promise<Float32Array> {
    const visible = new Float32Array(size).fill(MASKED, position + 1);
    const session = await this.#session('decoding', size);
    const results = await session.run(
      {
        ...this.#weights,
        ...tensors,
        tokens: intTensor(BigInt64Array.of(BigInt(id)), [1, 1]),
        position: intTensor(BigInt64Array.of(BigInt(position)), [1]),
        visible: floatTensor(visible, [1, 1, size]),
      },
      Object.fromEntries(Object.entries(tensors).map(([name, tensor]) => [nextCache(name), tensor])),
    );
    for (const name of Object.keys(tensors)) tensors[name] = results[nextCache(name)]!;
    return fetchFloats(results.logits!);
  }
}

/**
 * Streams the continuation of a prompt as text, stopping early at an end-of-text or end-of-turn token. Each piece holds
 * whole characters, and the pieces concatenate to the decoding of all tokens. Reasoning of any notation is enclosed in
 * `<think>` tags.
 * @param onToken called for each generated token, except the one that ends the text
 */
export async function* generateText(
  generator: Pick<InferenceEngine, 'continue'>,
  tokenizer: Tokenizer,
  options: GenerateOptions,
  onToken?: () => void,
): AsyncGenerator<string> {
  const prompt = promptIds(tokenizer, options);
  const stream = replyText(tokenizer, prompt, options.chat === true);
  for await (const id of generateIds(generator, tokenizer, prompt, options)) {
    onToken?.();
    const text = stream.push(id);
    if (text !== '') yield text;
  }
  const rest = stream.end();
  if (rest !== '') yield rest;
}

function replyText(tokenizer: Tokenizer, prompt: readonly number[], isChat: boolean): TextStream {
  const reply = new ReplyStream(tokenizer, prompt, [], isChat);
  const joined = (pieces: readonly ReplyPiece[]): string => pieces.map(({ text }) => text).join('');
  return { push: (id) => joined(reply.push(id)), end: () => joined(reply.end()) };
}

/** The tokens after `prompt`, up to the limit, and without the one that ends the text or the turn. */
export async function* generateIds(
  generator: Pick<InferenceEngine, 'continue'>,
  tokenizer: Tokenizer,
  prompt: readonly number[],
  options: SamplingOptions & Pick<GenerateOptions, 'chat' | 'tokens' | 'seed'>,
): AsyncGenerator<number> {
  const known = knownTo(tokenizer);
  const ends = new Set([...tokenizer.stopIds, ...(options.chat === true ? [turnEndOf(tokenizer)] : [])]);
  let added = 0;
  for await (const id of generator.continue(prompt, { ...options, known }, options.seed)) {
    if (ends.has(id)) break;
    yield id;
    if (++added >= options.tokens) break;
  }
}

/** Encodes a prompt with the tokenizer's prefix tokens. Returns at least one token. */
export function promptIds(
  tokenizer: Tokenizer,
  { prompt, chat, history }: Pick<GenerateOptions, 'prompt' | 'chat' | 'history'>,
): readonly number[] {
  const ids =
    chat === true ? questionOf(tokenizer, prompt, history) : [...tokenizer.before, ...tokenizer.encode(prompt)];
  return ids.length > 0 ? ids : [tokenizer.endOfTextId];
}

/** Marks the logits that are real tokens, because a vocabulary may have padding and gaps. */
const knownTo = (tokenizer: Tokenizer): Uint8Array =>
  Uint8Array.from({ length: tokenizer.vocabularySize }, (_, id) => (tokenizer.tokenOf(id) === undefined ? 0 : 1));

/** The prompt and its continuation, as reports show them. */
export async function promptAndText(
  generator: Pick<InferenceEngine, 'continue'>,
  tokenizer: Tokenizer,
  options: GenerateOptions,
): Promise<string> {
  let text = options.chat === true ? `${options.prompt}\n` : options.prompt;
  for await (const piece of generateText(generator, tokenizer, options)) text += piece;
  return text;
}

/** Continues a prompt. @returns prompt and continuation as text */
export async function generate(
  runtime: Runtime,
  model: LanguageConfig,
  parameters: ParameterArrays,
  tokenizer: Tokenizer,
  options: GenerateOptions,
): Promise<string> {
  const [text] = await generateEach(runtime, model, [parameters], tokenizer, options);
  return text!;
}

/**
 * Like {@link generate}, for several versions of a model's trained parameters. A frozen base is loaded once.
 * @param write generates the text of one version
 */
export async function generateEach(
  runtime: Runtime,
  model: LanguageConfig,
  versions: readonly ParameterArrays[],
  tokenizer: Tokenizer,
  options: GenerateOptions,
  quantization: Quantization = 'none',
  write = (generator: Generator, _version: ParameterArrays) => promptAndText(generator, tokenizer, options),
): Promise<readonly string[]> {
  const texts: string[] = [];
  let generator: Generator | undefined;
  for (const parameters of versions) {
    if (generator !== undefined && loraOf(model) !== undefined) generator.loadAdapters(parameters);
    else {
      await generator?.release();
      generator = await Generator.create(runtime, model, parameters, options.threads, quantization);
    }
    texts.push(await write(generator, parameters));
  }
  await generator?.release();
  return texts;
}
