import { existsSync, statSync } from 'node:fs';
import path from 'node:path';
import { unusableModel } from './config-reader.ts';

/** Detects common mistakes in a Hugging Face model folder, and says how to fix them. */

/** Whether a folder holds a PEFT adapter and no full model. */
export function isAdapterFolder(folder: string): boolean {
  const has = (name: string): boolean => existsSync(path.join(folder, name));
  return (
    has('adapter_config.json') &&
    !(has('config.json') && (has('model.safetensors') || has('model.safetensors.index.json')))
  );
}

/** @throws HelioError HELIO-3001 if the folder is missing or holds a model in another format */
export function requireModelFolder(folder: string): void {
  const has = (name: string): boolean => existsSync(path.join(folder, name));
  const stat = statSync(folder, { throwIfNoEntry: false });
  if (stat === undefined)
    throw unusableModel(
      folder,
      'there is no such folder',
      'Check the path. To download a model from the Hugging Face Hub, name it as OWNER/NAME.',
    );
  if (!stat.isDirectory())
    throw unusableModel(folder, 'it is a file', 'Name the folder that holds config.json and model.safetensors.');
  if (!has('config.json') && has('adapter_config.json'))
    throw unusableModel(
      folder,
      'it holds only an adapter',
      `Merge it into its base: ${saved('AutoPeftModelForCausalLM', '.merge_and_unload()')}`,
    );
  const hasWeights = has('model.safetensors') || has('model.safetensors.index.json');
  if (!hasWeights && (has('pytorch_model.bin') || has('pytorch_model.bin.index.json')))
    throw unusableModel(
      folder,
      'its weights are pickled (pytorch_model.bin), but only safetensors are supported',
      `Convert them: ${saved('AutoModelForCausalLM')}`,
    );
}

/** @throws HelioError HELIO-3001 if the folder has no tokenizer.json */
export function requireTokenizerFile(folder: string): void {
  if (existsSync(path.join(folder, 'tokenizer.json'))) return;
  const other = ['tokenizer.model', 'spiece.model', 'vocab.json', 'vocab.txt'].find((name) =>
    existsSync(path.join(folder, name)),
  );
  // A model's `save_pretrained` does not save its tokenizer.
  if (other === undefined)
    throw unusableModel(
      folder,
      'it has no tokenizer.json',
      'Save the tokenizer beside the weights: AutoTokenizer.from_pretrained("NAME").save_pretrained("FOLDER").',
    );
  throw unusableModel(
    folder,
    `its tokenizer is ${other}, but only tokenizer.json is supported`,
    `Convert it: ${saved('AutoTokenizer')}`,
  );
}

/** A line of Python that loads a model or tokenizer and saves it again. */
const saved = (type: string, then = ''): string => `${type}.from_pretrained("OLD")${then}.save_pretrained("NEW").`;
