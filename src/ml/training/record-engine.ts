/**
 * Computes batches of whole records without their padding, and their common prefixes once. A graph takes sequences of
 * any length, so time and memory follow the records and not the context. Long packs use further graphs, which save
 * memory and are compiled on demand.
 */
import { type Batch, splitBatch } from '../../data/batches.ts';
import type { PrefixTree } from '../engine/prefix-tree.ts';
import { type Feeds, floatsOf, floatTensor, type Session } from '../engine/session.ts';
import type { LanguageConfig } from '../models/model.ts';
import { type LengthClass, lengthClasses, packCost, withTreeClass } from './fit-step.ts';
import { type Pack, type PackingRules, packFeeds, packRecords } from './packed-records.ts';
import { compileOptionsOf, dropoutFeeds, graphOptionsOf, type Pass, type Passes, type PassOptions } from './passes.ts';
import { type DropoutSite, dropoutNames, evaluationGraph, gradientGraph } from './training-graph.ts';

export interface RecordEngineOptions extends PassOptions {
  /** Memory for activations, if known. */
  readonly freeBytes?: number;
}

interface Compiled {
  readonly session: Session;
  readonly sites: readonly DropoutSite[];
}

const MIN_PACK_TOKENS = 256;

/** Calls must not overlap. */
export class RecordEngine implements Passes {
  readonly accumulates = true;
  readonly #options: RecordEngineOptions;
  readonly #classes: readonly LengthClass[];
  readonly #rules: PackingRules;
  readonly #compiled = new Map<string, Compiled>();

  /** @param options `model` must be a language model */
  constructor(options: RecordEngineOptions) {
    const model = options.model as LanguageConfig;
    this.#options = options;
    // Each pass reads all weights, which favors long packs. Scores between records are computed and then masked, which
    // costs little while a pack has fewer tokens than the model has channels.
    const packTokens = Math.max(MIN_PACK_TOKENS, model.width);
    const contextLength = Math.max(packTokens, model.contextLength);
    this.#classes = withTreeClass(model, lengthClasses({ ...model, contextLength }, options), options);
    this.#rules = {
      maxTokens: Math.min(packTokens, this.#classes[0]!.maxTokens),
      cost: (tokens) => packCost(model, this.#classes, tokens),
    };
  }

  /** Compiles the usual gradient graph, so that a runtime that rejects it fails before training starts. */
  async prepare(): Promise<this> {
    await this.#compile('gradients', this.#classes[0]!);
    return this;
  }

  async *training(batches: readonly Batch[], seed: number, step: number): AsyncGenerator<Pass> {
    const { dropout, batchSize, clipExamples } = graphOptionsOf(this.#options);
    // Dropout masks are those of the padded micro-batches, so that any island's work can be verified.
    const groups =
      dropout === 0 ? [batches] : batches.flatMap((batch) => splitBatch(batch, batchSize)).map((one) => [one]);
    // DP-SGD clips the gradient of each pass, which must therefore hold one record. Dropout makes equal tokens differ.
    const rules =
      clipExamples !== undefined ? { maxTokens: 0 } : dropout > 0 ? { maxTokens: this.#rules.maxTokens } : this.#rules;
    for (const [part, group] of groups.entries()) {
      let masks: Feeds | undefined;
      for (const pack of packRecords(group, rules)) {
        const { session, sites, feeds, paths } = await this.#pass('gradients', pack);
        const padded = sites.map(({ columns }) => ({ rows: group[0]!.weights.length, columns }));
        masks ??= dropoutFeeds(padded, seed, step, part);
        yield { session, feeds: { ...feeds, ...packedDropout(masks, sites.length, pack, paths, feeds.input!.size) } };
      }
    }
  }

  async *validation(batch: Batch): AsyncGenerator<Pass> {
    for (const pack of packRecords([batch], this.#rules)) yield await this.#pass('evaluation', pack);
  }

  async release(): Promise<void> {
    for (const { session } of this.#compiled.values()) await session.release();
    this.#compiled.clear();
  }

  async #pass(use: 'gradients' | 'evaluation', pack: Pack): Promise<Pass & Compiled & Pick<PrefixTree, 'paths'>> {
    const layout = this.#classes.find(({ maxTokens }) => pack.tokens <= maxTokens)!;
    return { ...(await this.#compile(use, layout)), ...packFeeds(pack, layout) };
  }

  async #compile(use: 'gradients' | 'evaluation', pack: LengthClass): Promise<Compiled> {
    const name = `${use} of up to ${pack.maxTokens} tokens`;
    const known = this.#compiled.get(name);
    if (known !== undefined) return known;
    const options = { ...this.#options, recompute: pack.recompute, accumulate: true, pack };
    const { runtime, model, quantization } = options;
    const { graph, sites } =
      use === 'gradients'
        ? gradientGraph(model, graphOptionsOf(options))
        : { graph: evaluationGraph(model, 1, quantization, pack), sites: [] };
    // A session that pools its buffers never returns them, so only the first class does.
    const pooling = pack === this.#classes[0] ? {} : { savesMemory: true };
    const session = await runtime.compile(graph, name, { ...compileOptionsOf(options, use), ...pooling });
    this.#compiled.set(name, { session, sites });
    return { session, sites };
  }
}

/** Moves each token's dropout input from its place in the padded batch to its place in the pack. */
function packedDropout(
  padded: Feeds,
  sites: number,
  { records }: Pack,
  paths: PrefixTree['paths'],
  tokens: number,
): Feeds {
  const feeds = { ...padded };
  for (let site = 0; site < sites; site++) {
    const name = dropoutNames(site).rows;
    const rows = new Float32Array(tokens);
    const given = floatsOf(padded[name]!);
    for (const [record, { start }] of records.entries())
      for (const [i, node] of paths[record]!.entries()) rows[node] = given[start + i]!;
    feeds[name] = floatTensor(rows, [tokens, 1]);
  }
  return feeds;
}
