/** The tokenizer, chat template and stop tokens that accompany an export. */
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { tokenizerFolderOf } from '../../../coordinator/config/model-chain.ts';
import { storedJobOf } from '../../../coordinator/config/run-file.ts';
import { withStopTokens } from '../../../data/chat/stop-tokens.ts';
import { TOKENIZER_FILES } from '../../../data/tokenizer/special-tokens.ts';
import type { GgufTokenizerFiles } from '../../gguf/gguf-tokenizer.ts';
import { type FolderTokenizer, loadFolderTokenizer, writeTokenizerFiles } from '../../models/tokenizer-files.ts';

/** The tokenizer files of a model by name; none if it has no tokenizer. */
export function exportedTokenizer(folder: string): Readonly<Record<string, string>> {
  const source = tokenizerFolderOf(folder);
  if (!existsSync(path.join(source, 'tokenizer.json'))) return {};
  const { tokenizer, tokenizerJson, beside } = loadFolderTokenizer(source);
  return {
    ...withStopTokens({ 'generation_config.json': '{}\n', ...beside }, tokenizer),
    'tokenizer.json': tokenizerJson,
  };
}

/** Writes a model's tokenizer beside an exported file or, if another tokenizer is there, into `NAME-tokenizer`. */
export function writeTokenizerBeside(file: string, folder: string, notify: (notice: string) => void): void {
  const [files, beside] = [exportedTokenizer(folder), path.dirname(file)];
  if (beside === path.resolve(folder)) return;
  const isOther = (name: string): boolean =>
    existsSync(path.join(beside, name)) && readFileSync(path.join(beside, name), 'utf8') !== files[name];
  const target = TOKENIZER_FILES.some(isOther) ? `${file.replace(/\.onnx$/i, '')}-tokenizer` : beside;
  writeTokenizerFiles(target, files);
  if (target !== beside) notify(`${beside} holds another tokenizer, so this model's is in ${target}`);
}

/** Adds whether the model in `folder` was trained on conversations, if it is the result of a run. */
export const withChatUse = (trained: FolderTokenizer & { readonly folder: string }): GgufTokenizerFiles =>
  existsSync(path.join(trained.folder, 'run.yaml'))
    ? { ...trained, isChat: storedJobOf(trained.folder).sample.chat === true }
    : trained;
