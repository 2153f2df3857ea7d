import { HelioError } from '../../util/errors.ts';
import { meanOf, readRow, sampleRows, withRows } from '../tensor/table-rows.ts';
import type { LazyArrays, TensorSource } from '../tensor/tensor-source.ts';
import { type LanguageConfig, needsPyTorch } from './model.ts';
import { OpenedArrays, originOf } from './origin.ts';
import { compactShapes } from './tensor-shapes.ts';
import { HEAD, TOKEN_EMBEDDING } from './transformers.ts';

/** Finds the tokens that a base model never learned, and gives it rows for new ones. Both read only a few rows. */

type Tensors = ReadonlyMap<string, TensorSource>;

export interface BaseWeights {
  readonly model: LanguageConfig;
  readonly parameters: LazyArrays;
}

/** The names of the embedding and of an untied head. */
export const tokenTablesOf = (sources: Tensors): readonly string[] =>
  [...sources.keys()].filter((name) => name === HEAD || TOKEN_EMBEDDING.test(name)).sort();

/**
 * Extends the embedding and the head to `size` rows, lazily. A new row is the mean of a sample of the old ones, so its
 * logit is about average and the model's predictions barely change (as `mean_resizing` in `transformers`).
 *
 * @throws HelioError HELIO-1002 if another tensor also has one entry per token
 */
export function withVocabulary(base: BaseWeights, size: number): BaseWeights {
  const { model, parameters } = base;
  const stored = model.vocabularySize;
  if (size <= stored) return base;
  const sources = new Map(parameters.sources);
  const tables = tokenTablesOf(sources);
  const [other] = [...sources].find(
    ([name, { shape }]) => shape[0] === stored && /embed|lm_head/.test(name) && !tables.includes(name),
  ) ?? [undefined];
  if (other !== undefined)
    throw new HelioError(
      'HELIO-1002',
      `The tokenizer has ${size} tokens and the base model ${stored}, but its vocabulary cannot be extended here, because ${other} depends on it.`,
      "Use the tokenizer's reserved tokens instead of new ones, or resize the model with resize_token_embeddings in transformers.",
    );
  const ids = Array.from({ length: size - stored }, (_, i) => stored + i);
  for (const name of tables) {
    const table = sources.get(name)!;
    let mean: Float32Array | undefined;
    sources.set(
      name,
      withRows(table, ids, () => (mean ??= meanOf(sampleRows(table)))),
    );
  }
  return { model: resized(model, sources), parameters: new OpenedArrays(sources, originOf(parameters)) };
}

/** The config of a model whose embedding was resized, or whose head was tied or untied. */
export function resized(model: LanguageConfig, sources: Tensors): LanguageConfig {
  const [vocabularySize, tied] = [sources.get(tokenTablesOf(sources)[0]!)!.shape[0]!, !sources.has(HEAD)];
  if (!needsPyTorch(model)) return { ...model, vocabularySize, tied };
  const textConfig = { ...model.textConfig, vocab_size: vocabularySize, tie_word_embeddings: tied };
  const tensors = compactShapes([...sources].map(([name, { shape }]) => [name, shape] as const));
  return { ...model, vocabularySize, tied, textConfig, tensors };
}

/**
 * Rows count as equal within this share of the typical distance between two rows. The chat tokens of SmolLM2-135M lie
 * at 0.02 from its unused tokens, and at 0.12 or more after instruction tuning.
 */
const EQUAL_SHARE = 0.06;
/** Two or three tokens may be trained synonyms, such as variants of an end token. */
const MIN_TWINS = 3;
/** Rows that a candidate is compared with. Reserved tokens and padding are many, so a sample finds them. */
const MAX_COMPARED = 256;

/**
 * The candidates whose row in the embedding or the head was never trained. Such a row is zero, the table's mean, or
 * equal to those of other unused tokens: all of them get the same gradient from the softmax, and weight decay erases
 * their initial values (Land and Bartolo, arXiv 2405.05417).
 *
 * @param reserved ids of the tokens that may be unused: added tokens, and the padding after the tokenizer's last id
 */
export function untrainedTokens(
  { sources }: LazyArrays,
  candidates: readonly number[],
  reserved: readonly number[],
): readonly number[] {
  if (candidates.length === 0) return [];
  const stride = Math.ceil(reserved.length / MAX_COMPARED);
  const compared = reserved.filter((_, i) => i % stride === 0);
  const tests = tokenTablesOf(sources).map((name) => {
    const table = sources.get(name)!;
    const sample = sampleRows(table);
    const half = Math.floor(sample.length / 2);
    const distances = sample.slice(0, half).map((row, i) => Math.sqrt(squaredDistance(row, sample[half + i]!)));
    const limit = (EQUAL_SHARE * distances.sort((a, b) => a - b)[Math.floor(half / 2)]!) ** 2;
    const blanks = [meanOf(sample), new Float32Array(table.shape[1]!)];
    const others = compared.map((id) => ({ id, row: readRow(table, id) }));
    return (id: number): boolean => {
      const own = readRow(table, id);
      const isNear = (row: Float32Array): boolean => squaredDistance(own, row, limit) <= limit;
      return blanks.some(isNear) || others.filter((other) => other.id !== id && isNear(other.row)).length >= MIN_TWINS;
    };
  });
  return candidates.filter((id) => tests.some((isUntrained) => isUntrained(id)));
}

/** Stops as soon as the sum exceeds `limit`. */
function squaredDistance(a: Float32Array, b: Float32Array, limit = Number.POSITIVE_INFINITY): number {
  let sum = 0;
  for (let i = 0; i < a.length && sum <= limit; i++) sum += (a[i]! - b[i]!) ** 2;
  return sum;
}
