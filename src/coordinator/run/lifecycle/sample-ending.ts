/** Generates a report's sample, and tells an answer that never ends from one that `sample.tokens` cut. */

import { turnEndOf } from '../../../data/chat/encode-chat.ts';
import type { Document } from '../../../data/text/corpus.ts';
import { tokenize } from '../../../data/text/tokenized-text.ts';
import { idOf, isMasked } from '../../../data/token-stream.ts';
import type { Tokenizer } from '../../../data/tokenizer.ts';
import { type GenerateOptions, generateIds, promptAndText, promptIds } from '../../../ml/inference/generate.ts';
import type { InferenceEngine } from '../../../ml/inference/inference-engine.ts';
import type { SampleEnding } from '../../report/summary.ts';

type Generator = Pick<InferenceEngine, 'continue'>;

export interface Sample {
  readonly text: string;
  /** Undefined if the data have no answers that end. */
  readonly ending?: SampleEnding | undefined;
}

/** A record up to the token that ends its first answer. */
interface Reference {
  readonly ids: readonly number[];
  readonly answerTokens: number;
  readonly chat: boolean;
}

/** A model that ends half of its answers at the right place fails this many tries once in 64 runs. */
const MAX_TRIES = 6;
/** A longer prefill would delay the run's end. */
const MAX_REFERENCE_TOKENS = 2_048;
/** A sample counts as endless beyond twice the longest known answer, plus this. */
const SPARE_TOKENS = 32;

/** @param records some of the run's records that have a prompt */
export async function sampleWithEnding(
  generator: Generator,
  tokenizer: Tokenizer,
  options: GenerateOptions,
  records: readonly Document[],
): Promise<Sample> {
  const ids: number[] = [];
  for await (const id of generateIds(generator, tokenizer, promptIds(tokenizer, options), options)) ids.push(id);
  const replay = {
    async *continue(): AsyncGenerator<number> {
      yield* ids;
    },
  };
  const text = await promptAndText(replay, tokenizer, options);
  const references = records.flatMap((record) => referenceOf(tokenizer, record) ?? []);
  if (references.length === 0) return { text };
  if (ids.length < options.tokens) return { text, ending: 'ended' };
  // Outside a chat, a prompt may be any text to continue, so its sample has no expected length.
  const maxAnswerTokens = Math.max(...references.map(({ answerTokens }) => answerTokens));
  const isOverlong = options.chat === true && ids.length >= 2 * maxAnswerTokens + SPARE_TOKENS;
  const isEndless = isOverlong || !(await endsSomeAnswer(generator, tokenizer, options, references));
  return { text, ending: isEndless ? 'endless' : 'cut' };
}

function referenceOf(tokenizer: Tokenizer, record: Document): Reference | undefined {
  const chat = record.conversation !== undefined;
  const ends = new Set([...tokenizer.stopIds, ...(chat ? [turnEndOf(tokenizer)] : [])]);
  const { rejected: _, ...chosen } = record;
  const { tokens: stream } = tokenize(tokenizer, [chosen]);
  const tokens = stream.read(0, stream.length);
  const end = tokens.findIndex((token, place) => place > 0 && !isMasked(token) && ends.has(token));
  if (end < 0) return undefined;
  const before = tokens.subarray(0, end);
  return { ids: Array.from(before, idOf), answerTokens: end - 1 - before.findLastIndex(isMasked), chat };
}

/** Whether the model stops after a complete answer from the data. True if all of them are too long to try. */
async function endsSomeAnswer(
  generator: Generator,
  tokenizer: Tokenizer,
  options: GenerateOptions,
  references: readonly Reference[],
): Promise<boolean> {
  const shortest = references
    .filter(({ ids }) => ids.length <= MAX_REFERENCE_TOKENS)
    .toSorted((a, b) => a.ids.length - b.ids.length)
    .slice(0, MAX_TRIES);
  for (const [i, { ids, chat }] of shortest.entries()) {
    const next = generateIds(generator, tokenizer, ids, { ...options, chat, tokens: 1, seed: options.seed + i });
    const { done } = await next.next();
    await next.return(undefined);
    if (done === true) return true;
  }
  return shortest.length === 0;
}
