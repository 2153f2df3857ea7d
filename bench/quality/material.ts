import path from 'node:path';
import { type Batch, type BatchSource, batchesOf, evaluationBatches } from '../../src/data/batches.ts';
import { trainBpe } from '../../src/data/bpe-training.ts';
import { openFiles } from '../../src/data/text/corpus.ts';
import { filesOf } from '../../src/data/text/corpus-files.ts';
import { tokenize } from '../../src/data/text/tokenized-text.ts';
import { streamOf, type TokenStream } from '../../src/data/token-stream.ts';
import { loadTokenizer } from '../../src/data/tokenizer.ts';
import { llamaHiddenWidth } from '../../src/ml/models/llama.ts';
import type { LanguageConfig } from '../../src/ml/models/model.ts';
import { batchOf, type CorpusName, SIZES, type SizeName, type Trial } from './trial.ts';

/** Data and model configurations of the quality benchmark. */

const ROOT = path.resolve(import.meta.dirname, '../..');
const EVALUATION_TOKENS = 16_384;

export interface Material {
  readonly model: LanguageConfig;
  readonly tokenizer: ReturnType<typeof loadTokenizer>;
  readonly everything: TokenStream;
  readonly documents: readonly TokenStream[];
  readonly validation: readonly Batch[];
  readonly test: readonly Batch[];
}

const prepared = new Map<string, Material>();

export function materialOf({ corpus, model }: Pick<Trial, 'corpus' | 'model'>): Material {
  const key = `${corpus} ${model}`;
  const material = prepared.get(key) ?? prepare(corpus, model);
  prepared.set(key, material);
  return material;
}

function prepare(corpus: CorpusName, size: SizeName): Material {
  const { vocabulary, context, batch, width, layers, heads } = SIZES[size];
  const text = openFiles(filesOf(`data/${corpus}/*.txt`, ROOT), 0.1);
  const json = JSON.stringify(
    trainBpe(
      Array.from(text.training.documents(), (d) => d.text),
      vocabulary,
    ),
  );
  const tokenizer = loadTokenizer(json, 'the tokenizer');
  const heldOut = tokenize(tokenizer, text.validation.documents()).tokens;
  // Even held-out batches are the validation split, and odd ones the test split.
  const batches = [...evaluationBatches(heldOut, batch, context, 2 * EVALUATION_TOKENS)];
  return {
    model: {
      architecture: 'llama',
      vocabularySize: vocabulary,
      contextLength: context,
      width,
      layers,
      heads,
      keyValueHeads: heads,
      hiddenWidth: llamaHiddenWidth(width),
      tied: true,
      ropeTheta: 10_000,
      normEpsilon: 1e-5,
    },
    tokenizer,
    everything: tokenize(tokenizer, text.training.documents()).tokens,
    documents: Array.from(text.training.documents(), (document) => tokenize(tokenizer, [document]).tokens),
    validation: batches.filter((_, i) => i % 2 === 0),
    test: batches.filter((_, i) => i % 2 === 1),
  };
}

/** The batches of a split, joined or cut to the trial's batch size. */
export function heldOut(trial: Trial, half: 'validation' | 'test'): readonly Batch[] {
  const batches = materialOf(trial)[half];
  const many = batchOf(trial) / SIZES[trial.model].batch;
  if (Number.isInteger(1 / many) && many < 1) return batches.flatMap((batch) => cut(batch, 1 / many));
  if (!Number.isInteger(batches.length / many))
    throw new Error(`batch size ${batchOf(trial)} does not divide the held-out data evenly`);
  return Array.from({ length: batches.length / many }, (_, i) => joined(batches.slice(i * many, (i + 1) * many)));
}

function cut({ input, shape, targets, weights }: Batch, parts: number): readonly Batch[] {
  const length = weights.length / parts;
  return Array.from({ length: parts }, (_, i) => {
    const [from, to] = [i * length, (i + 1) * length];
    return {
      input: input.slice(from, to),
      shape: [shape[0]! / parts, ...shape.slice(1)],
      targets: targets.slice(from, to),
      targetShape: [length],
      weights: weights.slice(from, to),
      count: weights.subarray(from, to).filter((weight) => weight > 0).length,
    };
  });
}

function joined(batches: readonly Batch[]): Batch {
  const { shape, targetShape } = batches[0]!;
  return {
    input: BigInt64Array.from(batches.flatMap(({ input }) => [...(input as BigInt64Array)])),
    shape: [batches.length * shape[0]!, ...shape.slice(1)],
    targets: BigInt64Array.from(batches.flatMap(({ targets }) => [...(targets as BigInt64Array)])),
    targetShape: [batches.length * targetShape[0]!],
    weights: Float32Array.from(batches.flatMap(({ weights }) => [...weights])),
    count: batches.reduce((sum, { count }) => sum + count, 0),
  };
}

/** Each island's data shard. */
export function shardsOf({ corpus, model, shards, islands }: Trial): readonly TokenStream[] {
  const { everything, documents } = materialOf({ corpus, model });
  const { context } = SIZES[model];
  return shards === 'own-documents'
    ? ownDocuments(documents, islands)
    : Array.from({ length: islands }, (_, m) => part(everything, m, islands, context));
}

/** Assigns whole documents in balanced shares. All documents are used, so the total data matches the mixed baseline. */
function ownDocuments(documents: readonly TokenStream[], islands: number): readonly TokenStream[] {
  if (islands >= documents.length) return Array.from({ length: islands }, (_, m) => documents[m % documents.length]!);
  const shares = Array.from({ length: islands }, (): number[] => []);
  for (const document of documents.toSorted((a, b) => b.length - a.length)) {
    const smallest = shares.reduce((one, other) => (other.length < one.length ? other : one));
    for (const token of document.read(0, document.length)) smallest.push(token);
  }
  return shares.map((tokens) => streamOf(Uint32Array.from(tokens)));
}

/** Seed for sampling an island's training windows. */
export const shardSeed = (seed: number, island: number): number => 1_000 * seed + island;

/** Each island's batch source. */
export function sourcesOf(trial: Trial): readonly BatchSource[] {
  const { context } = SIZES[trial.model];
  return shardsOf(trial).map((stream, m) => batchesOf(stream, batchOf(trial), context, shardSeed(trial.seed, m)));
}

/** Every `count`-th passage of the text, so that shards are disjoint and each covers every document. */
function part(stream: TokenStream, index: number, count: number, context: number): TokenStream {
  const passage = 16 * context;
  const pieces: number[] = [];
  for (let start = index * passage; start < stream.length; start += count * passage) {
    pieces.push(...stream.read(start, Math.min(passage, stream.length - start)));
  }
  return streamOf(Uint32Array.from(pieces));
}
