import { questionOf } from '../../data/chat/encode-chat.ts';
import { chatStopIds } from '../../data/chat/stop-tokens.ts';
import { precompiled } from '../../data/tokenizer/precompiled.ts';
import { templateOf } from '../../data/tokenizer/template.ts';
import {
  type Pattern,
  parseTokenizerJson,
  type TokenizerComponent,
  type TokenizerJson,
  vocabularyOf,
} from '../../data/tokenizer/tokenizer-json.ts';
import { WORDS } from '../../data/tokenizer/unicode.ts';
import { orUndefined } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';
import type { GgufValue } from '../models/family.ts';
import type { FolderTokenizer } from '../models/tokenizer-files.ts';
import { type SentencePiece, sentencePieceOf } from './gguf-sentencepiece.ts';

/**
 * SentencePiece Unigram, which llama.cpp calls `t5` (`llm_tokenizer_ugm`). It picks the segmentation with the highest
 * total score. llama.cpp applies the same normalization table, collapses runs of spaces and prepends one. It has no
 * byte fallback.
 */
export interface Unigram {
  readonly pieces: readonly (readonly [token: string, score: number])[];
  readonly unknown: number;
  /** The precompiled normalization table. */
  readonly table: Uint8Array;
}

const SPACE = '▁';

/** @returns the converted tokenizer, or a description of why llama.cpp would tokenize differently */
export function unigramOf({ model, normalizer, pre_tokenizer: cut }: TokenizerJson): Unigram | string {
  const pieces = model.vocab as Unigram['pieces'];
  if (model.byte_fallback === true) return 'Unigram with byte fallback';
  if (typeof model.unk_id !== 'number') return 'Unigram without an unknown token';
  const [first, ...rest] = partsOf(normalizer, 'normalizers');
  const table = first?.type === 'Precompiled' ? first.precompiled_charsmap : undefined;
  // Hugging Face and llama.cpp treat whitespace alike only if the normalization table maps it to spaces.
  if (typeof table !== 'string' || precompiled(table)('a\n\tb') !== 'a  b')
    return 'Unigram without a normalization table that maps whitespace to spaces';
  const cuts = partsOf(cut, 'pretokenizers');
  const metaspace = cuts.at(-1);
  const merges = cuts.length === 2 && cuts[0]!.type === 'WhitespaceSplit' ? rest.length === 0 : collapsesSpaces(rest);
  const puts = metaspace?.type === 'Metaspace' && (metaspace.prepend_scheme ?? 'always') === 'always';
  if (!merges || !puts || cuts.length > 2 || metaspace.add_prefix_space === false)
    return 'Unigram that does not collapse runs of spaces and prepend one';
  if (metaspace.split !== false && pieces.some(([token]) => token.lastIndexOf(SPACE) > 0))
    return 'Unigram that splits at spaces but has multi-word tokens';
  return { pieces, unknown: model.unk_id, table: Buffer.from(table, 'base64') };
}

const partsOf = (part: TokenizerComponent | null | undefined, list: string): readonly TokenizerComponent[] =>
  part == null ? [] : part.type === 'Sequence' ? (part[list] as readonly TokenizerComponent[]) : [part];

/** Whether the normalizers strip trailing spaces and collapse runs of spaces, in either order. */
function collapsesSpaces(steps: readonly TokenizerComponent[]): boolean {
  const strips = steps.filter(({ type, strip_right: right }) => type === 'Strip' && right === true);
  const replaces = steps.filter(
    ({ type, pattern, content }) =>
      type === 'Replace' &&
      (pattern as Partial<{ Regex: string }> & Pattern).Regex === ' {2,}' &&
      (content === ' ' || content === SPACE),
  );
  return steps.length === 2 && strips.length === 1 && replaces.length === 1;
}

/** GGUF token types. `control` marks special tokens, and `unused` marks padding rows of the embedding. */
const KIND = { normal: 1, unknown: 2, control: 3, userDefined: 4, unused: 5, byte: 6 } as const;

export interface GgufTokenizerFiles extends FolderTokenizer {
  /** Whether the model was trained on conversations; undefined if that is unknown. */
  readonly isChat?: boolean;
}

/**
 * The tokens that llama.cpp and Ollama are told to add to every prompt. Training adds none to a conversation, so a
 * chat model gets only a begin-of-text token that its template writes: both programs then add it just once.
 */
export function addedAroundPrompt({ tokenizer, tokenizerJson, isChat }: GgufTokenizerFiles) {
  const around = templateOf(parseTokenizerJson(tokenizerJson).post_processor);
  const question = isChat === true ? orUndefined(() => questionOf(tokenizer, '?')) : undefined;
  return question === undefined ? around : { before: around.before.filter((id) => id === question[0]), after: [] };
}

type Entry = readonly [key: string, value: GgufValue];

/**
 * GGUF tokenizer metadata, as llama.cpp's converter writes it. Padding rows are named like `[PAD7]`.
 *
 * @param rows number of rows in the model's embedding
 * @throws HelioError HELIO-1004 if llama.cpp would tokenize differently
 */
export function ggufTokenizer(files: GgufTokenizerFiles, rows: number): readonly Entry[] {
  const { tokenizer, tokenizerJson } = files;
  const json = parseTokenizerJson(tokenizerJson);
  const { model, added_tokens: added } = json;
  const rule = ruleOf(json);
  const template = templateOf(json.post_processor);
  if (template.before.length > 1 || template.after.some((id) => id !== tokenizer.endOfTextId))
    throw unsupported('one that puts several tokens around a text');
  if (tokenizer.vocabularySize > rows) throw unsupported(`larger than the model's vocabulary of ${rows}`);

  const tokens = Array.from({ length: rows }, (_, id) => `[PAD${id}]`);
  const kinds = Array<number>(rows).fill(KIND.unused);
  const known =
    rule.kind === 'unigram' ? rule.unigram.pieces.map(([token], id) => [token, id] as const) : vocabularyOf(model);
  for (const [token, id] of known) [tokens[id], kinds[id]] = [token, KIND.normal];
  for (const { id, content, special } of added ?? [])
    [tokens[id], kinds[id]] = [content, special === true ? KIND.control : KIND.userDefined];
  const { special, endOfTextId, idOf, chatTemplate, toolTemplate } = tokenizer;
  const begin = template.before[0] ?? (special.bos === undefined ? endOfTextId : idOf(special.bos)) ?? endOfTextId;
  // llama.cpp ends generation at `eos`, `eot` and `eom`.
  const [, turnEnd, otherEnd] = chatStopIds(tokenizer);
  const { before, after } = addedAroundPrompt(files);
  const ids: readonly (readonly [string, number | undefined])[] = [
    ['bos', begin],
    ['eos', endOfTextId],
    ['eot', turnEnd],
    ['eom', otherEnd],
    ['unknown', special.unk === undefined ? undefined : idOf(special.unk)],
    ['padding', special.pad === undefined ? undefined : idOf(special.pad)],
  ];
  return [
    ...entriesOf(rule, model, kinds),
    ['tokenizer.ggml.tokens', { kind: 'strings', value: tokens }],
    ['tokenizer.ggml.token_type', { kind: 'int32s', value: kinds }],
    ...ids.flatMap(([role, id]): readonly Entry[] =>
      id === undefined ? [] : [[`tokenizer.ggml.${role}_token_id`, { kind: 'uint32', value: id }]],
    ),
    ['tokenizer.ggml.add_bos_token', { kind: 'bool', value: before.length > 0 }],
    ['tokenizer.ggml.add_eos_token', { kind: 'bool', value: after.length > 0 }],
    ...(chatTemplate === undefined
      ? []
      : [['tokenizer.chat_template', { kind: 'string', value: chatTemplate }] as const]),
    ...(toolTemplate === undefined
      ? []
      : [['tokenizer.chat_template.tool_use', { kind: 'string', value: toolTemplate }] as const]),
  ];
}

type Rule =
  | { readonly kind: 'bytes'; readonly name: string }
  | { readonly kind: 'pieces'; readonly pieces: SentencePiece }
  | { readonly kind: 'unigram'; readonly unigram: Unigram };

/** @param kinds token types by id; updated in place with byte and unknown tokens */
function entriesOf(rule: Rule, model: TokenizerComponent, kinds: number[]): readonly Entry[] {
  switch (rule.kind) {
    case 'bytes':
      return ofBytes(rule.name, model);
    case 'pieces':
      return ofPieces(rule.pieces, kinds);
    case 'unigram':
      return ofUnigram(rule.unigram, kinds);
  }
}

/** Selects llama.cpp's tokenizer model. @throws HelioError HELIO-1004 */
function ruleOf(json: TokenizerJson): Rule {
  const { model, normalizer, pre_tokenizer: cut } = json;
  if (model.type === 'Unigram') {
    const unigram = unigramOf(json);
    if (typeof unigram === 'string') throw unsupported(unigram);
    return { kind: 'unigram', unigram };
  }
  if (model.type !== 'BPE')
    throw unsupported(`${model.type ?? 'of no named kind'} with pre-tokenizer ${cut?.type ?? 'none'}`);
  if (model.byte_fallback === true) {
    const pieces = sentencePieceOf(json);
    if (typeof pieces === 'string') throw unsupported(pieces);
    return { kind: 'pieces', pieces };
  }
  const name = preTokenizerName(cut, model);
  if (name === undefined || !(normalizer == null || normalizer.type === 'NFC'))
    throw unsupported(`BPE with pre-tokenizer ${cut?.type ?? 'none'}`);
  return { kind: 'bytes', name };
}

function ofBytes(rule: string, { merges }: TokenizerComponent): readonly Entry[] {
  const pairs = (merges as readonly (string | readonly string[])[]).map((pair) =>
    typeof pair === 'string' ? pair : pair.join(' '),
  );
  return [
    ['tokenizer.ggml.model', { kind: 'string', value: 'gpt2' }],
    ['tokenizer.ggml.pre', { kind: 'string', value: rule }],
    ['tokenizer.ggml.merges', { kind: 'strings', value: pairs }],
  ];
}

function ofPieces({ scores, bytes, unknown, spacePrefix }: SentencePiece, kinds: number[]): readonly Entry[] {
  for (const id of bytes) kinds[id] = KIND.byte;
  if (unknown !== undefined) kinds[unknown] = KIND.unknown;
  // Tokens that no merge produces are single characters or unreachable, and get a low score.
  const value = kinds.map((_, id) => scores.get(id) ?? -scores.size);
  return [
    ['tokenizer.ggml.model', { kind: 'string', value: 'llama' }],
    ['tokenizer.ggml.pre', { kind: 'string', value: 'default' }],
    ['tokenizer.ggml.scores', { kind: 'float32s', value }],
    ['tokenizer.ggml.add_space_prefix', { kind: 'bool', value: spacePrefix }],
  ];
}

function ofUnigram({ pieces, unknown, table }: Unigram, kinds: number[]): readonly Entry[] {
  kinds[unknown] = KIND.unknown;
  // llama.cpp also matches padding tokens in text, so give them a score that never wins.
  const value = kinds.map((kind, id) => (kind === KIND.unused ? NEVER : (pieces[id]?.[1] ?? 0)));
  return [
    ['tokenizer.ggml.model', { kind: 'string', value: 't5' }],
    ['tokenizer.ggml.pre', { kind: 'string', value: 'default' }],
    ['tokenizer.ggml.scores', { kind: 'float32s', value }],
    ['tokenizer.ggml.add_space_prefix', { kind: 'bool', value: true }],
    ['tokenizer.ggml.remove_extra_whitespaces', { kind: 'bool', value: true }],
    ['tokenizer.ggml.precompiled_charsmap', { kind: 'bytes', value: table }],
  ];
}

const NEVER = -1e9;

/** Warnings about inputs that llama.cpp tokenizes differently. Its own converter does not report these. */
export function ggufDifferences({ tokenizer, tokenizerJson }: FolderTokenizer): readonly string[] {
  const { normalizer, pre_tokenizer: cut, model } = parseTokenizerJson(tokenizerJson);
  const composes = normalizer?.type === 'NFC';
  const prefixes = model.byte_fallback === true && cut?.type === 'Metaspace' && cut.prepend_scheme !== 'never';
  const separate = model.type === 'Unigram';
  const moreStops = chatStopIds(tokenizer)
    .slice(3)
    .map((id) => tokenizer.tokenOf(id));
  return [
    ...(moreStops.length > 0
      ? [`GGUF holds three stop tokens, so llama.cpp may not stop at ${moreStops.join(', ')}.`]
      : []),
    ...(separate
      ? ['llama.cpp normalizes combining accents and U+0085 differently: give it composed (NFC) text.']
      : []),
    ...(composes ? ['llama.cpp does not compose characters (NFC), as the tokenizer does: give it composed text.'] : []),
    ...(prefixes
      ? [
          'llama.cpp puts a space before a text that begins with one, and after a special token within a text; the tokenizer does not. Other text has the same tokens.',
        ]
      : []),
  ];
}

const unsupported = (what: string): HelioError =>
  new HelioError(
    'HELIO-1004',
    `The tokenizer is ${what}. GGUF export supports byte-level BPE with a pre-tokenizer that llama.cpp knows, and SentencePiece BPE and Unigram.`,
    "Export to another format (transformers, onnx), or convert that with llama.cpp's own script and compare the tokens.",
  );

const GPT2 = WORDS.source.replaceAll('\\p{White_Space}', '\\s').replaceAll('\\P{White_Space}', '\\S');
const CONTRACTIONS = "(?i:'s|'t|'re|'ve|'m|'ll|'d)";
const modern = (digits: string): string =>
  `${CONTRACTIONS}|[^\\r\\n\\p{L}\\p{N}]?\\p{L}+|${digits}| ?[^\\s\\p{L}\\p{N}]+[\\r\\n]*|\\s*[\\r\\n]+|\\s+(?!\\S)|\\s+`;
const [LLAMA3, QWEN2] = [modern('\\p{N}{1,3}'), modern('\\p{N}')];

/** llama.cpp's name for the pre-tokenizer (`tokenizer.ggml.pre`), or undefined if it has none. */
function preTokenizerName(cut: TokenizerComponent | null | undefined, { ignore_merges: whole }: TokenizerComponent) {
  const steps =
    cut?.type === 'Sequence' ? (cut.pretokenizers as readonly TokenizerComponent[]) : cut == null ? [] : [cut];
  const last = steps.at(-1);
  if (last?.type !== 'ByteLevel' || last.add_prefix_space !== false) return undefined;
  const [first] = steps;
  const ownRule = last.use_regex !== false;
  if (steps.length === 1 && ownRule) return whole === true ? undefined : 'gpt-2';
  if (steps.length !== 2) return undefined;
  if (first!.type === 'Digits' && first!.individual_digits === true && ownRule)
    return whole === true ? undefined : 'smollm';
  if (first!.type !== 'Split' || first!.behavior !== 'Isolated' || first!.invert === true || ownRule) return undefined;
  const pattern = first!.pattern as Pattern;
  const rule = 'Regex' in pattern ? pattern.Regex : '';
  // Llama 3 and DBRX share this pattern; only Llama 3 sets `ignore_merges`.
  if (rule === LLAMA3) return whole === true ? 'llama-bpe' : 'dbrx';
  if (rule === QWEN2) return whole === true ? undefined : 'qwen2';
  return rule === GPT2 && whole !== true ? 'gpt-2' : undefined;
}
