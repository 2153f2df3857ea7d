import { existsSync } from 'node:fs';
import path from 'node:path';
import { ADAPTER_CONFIG, readAdapterConfig } from '../ml/models/adapter-config.ts';
import { applyAdapter } from '../ml/models/apply-adapter.ts';
import { configReader, unusableModel } from '../ml/models/config-reader.ts';
import { type OpenedModel, openWeights } from '../ml/models/hugging-face.ts';
import { type ModelConfig, readModelConfig } from '../ml/models/model.ts';
import { isAdapterFolder } from '../ml/models/model-folder.ts';
import { readText } from '../ml/models/shards.ts';
import { fetchHubModel, hubModelOf, isDownloadedModel, nameOfModel, placeOfModel } from './hub/model.ts';

/** Opens a model folder that may hold a PEFT adapter, by following `base_model_name_or_path` to the full model. */

/** Also ends a cycle of adapters. */
const MAX_ADAPTERS = 8;

/** Throws if a local path must not be read. */
type PathGuard = (folder: string) => void;

/**
 * The `hf://` name or absolute folder of an adapter's base. PEFT stores a path as it was typed, so a relative one is
 * looked up in the working directory, and then from the adapter's folder upwards.
 */
function baseOf(adapter: string, depth: number, guard?: PathGuard): string {
  const file = path.join(adapter, ADAPTER_CONFIG);
  const remedy = 'Set base_model_name_or_path to the folder of the base model, or to its Hub name OWNER/NAME.';
  if (depth >= MAX_ADAPTERS)
    throw unusableModel(file, `its base lies below more than ${MAX_ADAPTERS} adapters, or they form a cycle`, remedy);
  const { base, revision } = readAdapterConfig(adapter);
  // An absolute path is checked before it is accessed, because it may be a network share.
  if (path.isAbsolute(base)) guard?.(base);
  // An adapter from the Hub must not select files of this machine.
  const starts = isDownloadedModel(adapter) ? [] : [process.cwd(), ...withAncestors(adapter)];
  const local = starts
    .map((start) => path.resolve(start, base))
    .find(
      (folder) =>
        folder !== adapter && ['config.json', ADAPTER_CONFIG].some((name) => existsSync(path.join(folder, name))),
    );
  const found = local ?? hubModelOf(revision === undefined ? base : `${base}@${revision}`);
  if (local !== undefined || found === undefined) guard?.(local ?? path.resolve(adapter, base));
  if (found === undefined) throw unusableModel(file, `its base model ${JSON.stringify(base)} was not found`, remedy);
  return found;
}

const withAncestors = (folder: string): readonly string[] =>
  path.dirname(folder) === folder ? [folder] : [folder, ...withAncestors(path.dirname(folder))];

/** The folder itself, then each base below it. The last one holds a full model. */
export function modelChain(folder: string, depth = 0): readonly string[] {
  if (!isAdapterFolder(folder)) return [folder];
  return [folder, ...modelChain(placeOfModel(baseOf(path.resolve(folder), depth), ''), depth + 1)];
}

/**
 * Downloads a model and, if it is an adapter, its base.
 *
 * @param folder base of a relative path
 * @param guard called with each local folder that an adapter names, before that folder is read
 * @throws HelioError HELIO-3001, HELIO-4009
 */
export async function fetchModel(named: string, folder: string, guard?: PathGuard): Promise<void> {
  for (let [name, depth] = [named, 0]; ; depth++) {
    await fetchHubModel(name);
    const place = placeOfModel(name, folder);
    if (!isAdapterFolder(place)) return;
    name = baseOf(place, depth, guard);
  }
}

/** Like `openWeights`, but an adapter is merged into its base, which {@link fetchModel} must have downloaded. */
export function openModel(folder: string, depth = 0): OpenedModel {
  if (!isAdapterFolder(folder)) return openWeights(folder);
  const name = baseOf(path.resolve(folder), depth);
  const base = openModel(placeOfModel(name, ''), depth + 1);
  try {
    return applyAdapter(folder, base, nameOfModel(name));
  } catch (error) {
    base.close();
    throw error;
  }
}

/** Adapters are often saved without a tokenizer, and then use that of their base. */
export function tokenizerFolderOf(folder: string): string {
  const chain = modelChain(folder);
  return chain.find((each) => existsSync(path.join(each, 'tokenizer.json'))) ?? chain.at(-1)!;
}

/** Reads only config.json, so a `transformers` model has no tensors. @throws HelioError HELIO-3001 */
export function readFolderConfig(folder: string): ModelConfig {
  const file = path.join(modelChain(folder).at(-1)!, 'config.json');
  return readModelConfig(configReader(readText(file), file));
}
