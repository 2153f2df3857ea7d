import { existsSync, readdirSync, rmSync, statSync } from 'node:fs';
import path from 'node:path';
import { withStopTokens } from '../../data/chat/stop-tokens.ts';
import {
  BESIDE,
  chatTemplateOf,
  type FilesBeside,
  NAMED_TEMPLATES_FOLDER,
  TokenizerConfigError,
  withNamedTemplates,
} from '../../data/tokenizer/special-tokens.ts';
import { loadTokenizer, type Tokenizer } from '../../data/tokenizer.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { configReader, unusableModel } from './config-reader.ts';
import type { LanguageConfig, TokenIds } from './model.ts';
import { requireTokenizerFile } from './model-folder.ts';
import { readText } from './shards.ts';

/** Far above those of published models. A host holds these files in memory, and sends them to every island. */
const MAX_TOKENIZER_BYTES = 2 ** 27;
const MAX_BESIDE_BYTES = 2 ** 25;
const MAX_TEMPLATE_BYTES = 2 ** 20;
const MAX_NAMED_TEMPLATES = 32;

/** A tokenizer with its original files, which are saved again byte for byte. */
export interface FolderTokenizer {
  readonly tokenizer: Tokenizer;
  readonly tokenizerJson: string;
  readonly beside: FilesBeside;
}

/** Loads the tokenizer of a Hugging Face model folder. @throws HelioError HELIO-3001, HELIO-1004 */
export function loadFolderTokenizer(folder: string): FolderTokenizer {
  requireTokenizerFile(folder);
  const file = path.join(folder, 'tokenizer.json');
  const tokenizerJson = readText(file, MAX_TOKENIZER_BYTES);
  const beside = filesBeside(file);
  return { tokenizer: loadTokenizer(tokenizerJson, file, { beside }), tokenizerJson, beside };
}

/** Reads the companion files of a `tokenizer.json`, such as `tokenizer_config.json`. */
export function filesBeside(tokenizerFile: string): FilesBeside {
  const places = BESIDE.map((name) => [name, path.join(path.dirname(tokenizerFile), name)] as const);
  const files = Object.fromEntries(
    places.filter(([, place]) => existsSync(place)).map(([name, place]) => [name, readText(place, MAX_BESIDE_BYTES)]),
  );
  return withTemplateFolder(withProcessorTemplate(files, tokenizerFile), path.dirname(tokenizerFile));
}

/** The files of a model's named templates, other than the default. */
export function namedTemplateFiles(folder: string): readonly string[] {
  const place = path.join(folder, NAMED_TEMPLATES_FOLDER);
  const names = statSync(place, { throwIfNoEntry: false })?.isDirectory() ? readdirSync(place).toSorted() : [];
  return names.filter((name) => name.endsWith('.jinja')).map((name) => path.join(place, name));
}

/** Moves the named templates of a model's folder, if it has any, into its tokenizer_config.json. */
function withTemplateFolder(files: FilesBeside, folder: string): FilesBeside {
  const places = namedTemplateFiles(folder).slice(0, MAX_NAMED_TEMPLATES);
  if (places.length === 0) return files;
  const named = places.map((place) => [path.parse(place).name, readText(place, MAX_TEMPLATE_BYTES)] as const);
  try {
    const usual = chatTemplateOf(files);
    return withNamedTemplates(files, new Map(usual === undefined ? named : [['default', usual], ...named]));
  } catch (error) {
    if (!(error instanceof TokenizerConfigError)) throw error;
    throw unusableModel(path.join(folder, error.file), `it ${error.problem}`);
  }
}

function withProcessorTemplate(files: FilesBeside, tokenizerFile: string): FilesBeside {
  // Some multimodal checkpoints keep the chat template only in their processor's file.
  const legacy = path.join(path.dirname(tokenizerFile), 'chat_template.json');
  if (!existsSync(legacy) || files['tokenizer_config.json']?.match(/"chat_template"\s*:\s*["[]/)) return files;
  const template = configReader(readText(legacy), legacy).value('chat_template');
  return typeof template === 'string' ? { 'chat_template.jinja': template, ...files } : files;
}

const json = (value: unknown): string => `${JSON.stringify(value, null, 2)}\n`;

/** Writes the tokenizer and generation files that `transformers` needs, generating any that are missing. */
export function saveTokenizer(
  folder: string,
  model: LanguageConfig,
  { tokenizer, tokenizerJson, beside }: FolderTokenizer,
): void {
  const all: Record<string, string> = {
    'generation_config.json': json({ ...tokenIdsOf(tokenizer), do_sample: true, temperature: 0.8 }),
    ...(beside['tokenizer_config.json'] === undefined ? describe(model, tokenizer) : {}),
    ...beside,
    'tokenizer.json': tokenizerJson,
  };
  writeTokenizerFiles(folder, withStopTokens(all, tokenizer));
}

/** Also deletes the other files of an earlier tokenizer, whose chat_template.jinja would take precedence. */
export function writeTokenizerFiles(folder: string, files: FilesBeside): void {
  for (const [name, text] of Object.entries(files)) writeFileAtomic(path.join(folder, name), text);
  if (files['tokenizer.json'] === undefined) return;
  for (const name of BESIDE) if (files[name] === undefined) rmSync(path.join(folder, name), { force: true });
  for (const file of namedTemplateFiles(folder)) rmSync(file);
}

/** BOS and EOS ids for `config.json`. */
export function tokenIdsOf({ special, before, endOfTextId, idOf }: Tokenizer): TokenIds {
  const begin = special.bos === undefined ? before[0] : idOf(special.bos);
  return { bos_token_id: begin ?? endOfTextId, eos_token_id: endOfTextId };
}

/** Generates config files for a tokenizer that has only a `tokenizer.json`. */
function describe(model: LanguageConfig, { special, before, endOfText, tokenOf }: Tokenizer): Record<string, string> {
  const begin = before[0] === undefined ? endOfText : tokenOf(before[0]);
  const roles = { bos: begin, eos: endOfText, ...special };
  const tokens = Object.fromEntries(Object.entries(roles).map(([role, token]) => [`${role}_token`, token]));
  return {
    'tokenizer_config.json': json({
      tokenizer_class: 'PreTrainedTokenizerFast',
      model_max_length: model.contextLength,
      ...tokens,
    }),
    'special_tokens_map.json': json(tokens),
  };
}
