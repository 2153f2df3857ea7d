/** Applies a run file's `tokenizer` section. The result is stored with the run, so it is applied only to a new run. */
import { readFileSync, statSync } from 'node:fs';
import path from 'node:path';
import { adoptTemplate, type TokenizerFiles, withTemplate } from '../../data/chat/adopt-template.ts';
import { type TextPreparation, tokenizerOf } from '../../data/loading/preparation.ts';
import { chatTemplateOf, chatTemplatesOf } from '../../data/tokenizer/special-tokens.ts';
import { type Tokenizer, withEndOfText } from '../../data/tokenizer.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { filesBeside } from '../../ml/models/tokenizer-files.ts';
import { HelioError } from '../../util/errors.ts';
import { ModelSettingError } from '../../util/setting-error.ts';
import { readTemplateSource } from './template-source.ts';

export interface RunTokenizer {
  readonly preparation: TextPreparation;
  readonly notices: readonly string[];
}

/** The tokenizer in `tokenizer.path`, if that key is set. @throws HelioError HELIO-1004 */
export function namedTokenizer(job: Job, folder: string): TextPreparation | undefined {
  if (!('path' in job.tokenizer)) return undefined;
  const named = path.resolve(folder, job.tokenizer.path);
  const isFolder = statSync(named, { throwIfNoEntry: false })?.isDirectory() === true;
  const file = isFolder ? path.join(named, 'tokenizer.json') : named;
  let text: string;
  try {
    text = readFileSync(file, 'utf8');
  } catch (error) {
    throw new HelioError(
      'HELIO-1004',
      `The tokenizer ${file} cannot be read (${(error as NodeJS.ErrnoException).code}).`,
      'Correct tokenizer.path; it is relative to the run file. To take only a chat template, set tokenizer.chatTemplate.',
      { cause: error },
    );
  }
  const { 'generation_config.json': _, ...beside } = filesBeside(file);
  return { kind: 'text', tokenizerJson: withEndOfText(text, job.tokenizer.path, beside), beside };
}

/**
 * The tokenizer of a run with a base model. It may have more tokens than the base's embedding has rows.
 *
 * @param own the base's tokenizer
 * @throws HelioError HELIO-1002 if the section contradicts the base, HELIO-1004 if it names something unusable
 */
export async function baseTokenizer(job: Job, folder: string, own: TextPreparation): Promise<RunTokenizer> {
  if (!('path' in job.tokenizer) && job.tokenizer.vocabularySize !== undefined)
    throw new ModelSettingError(
      ['tokenizer.vocabularySize'],
      `tokenizer.vocabularySize is set, but the base model ${job.model.base} has its own tokenizer, which its weights depend on.`,
      'Remove tokenizer.vocabularySize.',
    );
  const named = namedTokenizer(job, folder);
  if (named === undefined) return withRunTemplate(job, folder, own);
  const preparation: TextPreparation = { kind: 'text', ...withBaseSettings(filesOf(named), filesOf(own)) };
  requireSameIds(job, tokenizerOf(own), tokenizerOf({ ...preparation, beside: named.beside ?? {} }));
  return withRunTemplate(job, folder, preparation);
}

/** Applies `tokenizer.chatTemplate`, if that key is set. @throws HelioError HELIO-1004 */
export async function withRunTemplate(job: Job, folder: string, given: TextPreparation): Promise<RunTokenizer> {
  const { chatTemplate } = job.tokenizer;
  if (chatTemplate === undefined) return { preparation: given, notices: [] };
  const { tokens, endsTurns, ...files } = adoptTemplate(filesOf(given), await readTemplateSource(chatTemplate, folder));
  const added = `The chat template's tokens are added to the tokenizer: ${tokens.join(' ')}.`.replace(/\p{Cc}/gu, '?');
  const endless =
    "No special token ends the assistant's turn in tokenizer.chatTemplate, so the model does not learn to end its answers. Write {{ eos_token }} after each answer.";
  return {
    preparation: { ...given, ...files },
    notices: [...(tokens.length > 0 ? [added] : []), ...(endsTurns ? [] : [endless])],
  };
}

const filesOf = ({ tokenizerJson, beside = {} }: TextPreparation): TokenizerFiles => ({ tokenizerJson, beside });

/** The base supplies the stop tokens, and the special tokens and the template if the other tokenizer names none. */
function withBaseSettings(named: TokenizerFiles, base: TokenizerFiles): TokenizerFiles {
  const templates = chatTemplatesOf((chatTemplateOf(named.beside) === undefined ? base : named).beside);
  const template = templates.get('default');
  const { 'generation_config.json': generation } = base.beside;
  const inherited = named.beside['tokenizer_config.json'] === undefined ? withoutAddedTokens(base.beside) : {};
  const beside = { ...inherited, ...named.beside, ...(generation && { 'generation_config.json': generation }) };
  const files = { ...named, beside };
  return template === undefined ? files : withTemplate(files, template, {}, templates);
}

/** `transformers` would load only the listed tokens, and miss those that a bare tokenizer.json adds. */
function withoutAddedTokens({ 'added_tokens.json': _, ...beside }: TokenizerFiles['beside']): TokenizerFiles['beside'] {
  const { added_tokens_decoder: listed, ...config } = JSON.parse(beside['tokenizer_config.json'] ?? '{}');
  return listed === undefined ? beside : { ...beside, 'tokenizer_config.json': `${JSON.stringify(config, null, 2)}\n` };
}

/** Placeholders, such as Llama's `<|reserved_special_token_0|>`, exist to be renamed. */
const PLACEHOLDER = /^[<[].*(?:reserved|unused|placeholder|dummy|extra_|SPECIAL_\d).*[>\]]$/i;

/** @throws HelioError HELIO-1002 unless each of the base's tokens keeps its id */
function requireSameIds({ model }: Job, base: Tokenizer, other: Tokenizer): void {
  for (let id = 0; id < base.vocabularySize; id++) {
    const [own, given] = [base.tokenOf(id), other.tokenOf(id)];
    if (own === undefined || own === given) continue;
    const isRenamed = given !== undefined && base.idOf(given) === undefined && other.idOf(own) === undefined;
    if (isRenamed && PLACEHOLDER.test(own)) continue;
    throw new ModelSettingError(
      ['tokenizer.path'],
      `The tokenizer in tokenizer.path does not fit the base model ${model.base}: id ${id} is ${JSON.stringify(given) ?? 'missing'} there, but ${JSON.stringify(own)} in the base.`,
      "Give the base's tokenizer with new tokens at its end. To take only the chat template, set tokenizer.chatTemplate instead of tokenizer.path.",
    );
  }
}
