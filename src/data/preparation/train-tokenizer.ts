import { trainBpe } from '../../data/bpe-training.ts';
import type { Passages } from '../../data/text/corpus.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import type { TextPreparation } from '../loading/preparation.ts';

/** Vocabulary size of a newly trained tokenizer, if the run file sets none and the text is long enough. */
export const DEFAULT_VOCABULARY = 1024;
/** Maximum text for tokenizer training, sampled evenly from the corpus. */
const TOKENIZER_BYTES = 64 * 2 ** 20;

/** Each text supplies an equal part of the sample, as far as its size allows. Weights may change later. */
export function trainTokenizer({ tokenizer }: Job, texts: readonly Passages[]): TextPreparation {
  const vocabularySize = 'path' in tokenizer ? undefined : tokenizer.vocabularySize;
  const trained = trainBpe(
    sampleEvenly(texts),
    vocabularySize ?? DEFAULT_VOCABULARY,
    vocabularySize === undefined ? 'fewer' : 'refuse',
  );
  return { kind: 'text', tokenizerJson: `${JSON.stringify(trained)}\n` };
}

/** An even sample of about {@link TOKENIZER_BYTES}. */
function* sampleEvenly(texts: readonly Passages[]): Generator<string> {
  for (const passages of texts) {
    const share = Math.min(1, TOKENIZER_BYTES / texts.length / passages.bytes);
    let due = 0;
    for (const { text, prompt = '' } of passages.documents()) {
      due += share;
      if (due < 1) continue;
      due -= 1;
      yield prompt + text;
    }
  }
}
