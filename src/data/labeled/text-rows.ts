/** Encodes a text or a pair of texts for a classifier, as `tokenizer(a, b, truncation=True)` does in `transformers`. */
import type { FilesBeside } from '../tokenizer/special-tokens.ts';
import { templateItemsOf } from '../tokenizer/template.ts';
import { parseTokenizerJson } from '../tokenizer/tokenizer-json.ts';
import { loadTokenizer } from '../tokenizer.ts';

export interface TextEncoding {
  readonly tokenizerJson: string;
  readonly beside: FilesBeside;
  /** The most tokens of an example, with its special tokens. */
  readonly context: number;
}

export interface EncodedText {
  /** `context` token ids, padded with −1, and then the position of the first token of type 1. */
  readonly row: Float32Array;
  /** The number of tokens before truncation. */
  readonly tokens: number;
}

export function textEncoderOf({
  tokenizerJson,
  beside,
  context,
}: TextEncoding): (texts: readonly string[]) => EncodedText {
  const tokenizer = loadTokenizer(tokenizerJson, "the base model's tokenizer", { beside });
  const { post_processor: processor } = parseTokenizerJson(tokenizerJson);
  const [single, pair] = [templateItemsOf(processor, 'single'), templateItemsOf(processor, 'pair')];
  return ([first = '', second = '']) => {
    const items = second === '' ? single : pair;
    const texts = [tokenizer.encode(first), tokenizer.encode(second)] as const;
    const special = items.filter((item) => 'id' in item).length;
    const kept = truncated(texts[0].length, texts[1].length, Math.max(0, context - special));
    const row = new Float32Array(context + 1).fill(-1).fill(context, context);
    let length = 0;
    for (const item of items) {
      const ids = ('id' in item ? [item.id] : texts[item.text].slice(0, kept[item.text])).slice(0, context - length);
      if (item.type > 0) row[context] = Math.min(row[context]!, length);
      row.set(ids, length);
      length += ids.length;
    }
    return { row, tokens: special + texts[0].length + texts[1].length };
  };
}

/** The strategy `longest_first` of `tokenizers`: the shorter text keeps up to half of the room. */
function truncated(first: number, second: number, room: number): readonly [number, number] {
  const shorter = Math.min(first, second, Math.floor(room / 2));
  if (first + second <= room) return [first, second];
  return first > second ? [room - shorter, shorter] : [shorter, room - shorter];
}
