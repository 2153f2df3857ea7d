import { existsSync, statSync } from 'node:fs';
import path from 'node:path';
import { fetchHubModel, hubModelOf, isDownloadedModel, nameOfModel, placeOfModel } from '../../data/hub/model.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { classifierOf } from '../../ml/layout/layout.ts';
import { ADAPTER_CONFIG, ADAPTER_WEIGHTS, readAdapterConfig } from '../../ml/models/adapter-config.ts';
import { applyAdapter } from '../../ml/models/apply-adapter.ts';
import { openClassifier } from '../../ml/models/classifier-files.ts';
import { readConfig } from '../../ml/models/config-file.ts';
import { unusableModel } from '../../ml/models/config-reader.ts';
import { type OpenedModel, openWeights } from '../../ml/models/hugging-face.ts';
import { isLanguage, type ModelConfig, readModelConfig } from '../../ml/models/model.ts';
import { isAdapterFolder } from '../../ml/models/model-folder.ts';
import { withVocabulary } from '../../ml/models/vocabulary.ts';
import { openSafetensors } from '../../ml/tensor/safetensors-file.ts';
import { orUndefined } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';
import { modelChecksum } from './base-checksum.ts';

/** Opens a model folder that may hold a PEFT adapter, by following `base_model_name_or_path` to the full model. */

/** Also ends a cycle of adapters. */
const MAX_ADAPTERS = 8;

/** Throws HELIO-1007 if a local path must not be read. */
type PathGuard = (folder: string) => void;

/** An error whose remedy already says where an adapter names its base. */
class BaseReferenceError extends HelioError {}

function unusableBase(file: string, problem: string, remedy: string): BaseReferenceError {
  const { code, what } = unusableModel(file, problem, remedy);
  return new BaseReferenceError(code, what, remedy);
}

/** The `hf://` name or absolute folder of an adapter's base. */
function baseOf(adapter: string, depth: number, guard?: PathGuard): string {
  const file = path.join(adapter, ADAPTER_CONFIG);
  const remedy = 'Set base_model_name_or_path to the folder of the base model, or to its Hub name OWNER/NAME.';
  if (depth >= MAX_ADAPTERS)
    throw unusableBase(file, `its base lies below more than ${MAX_ADAPTERS} adapters, or they form a cycle`, remedy);
  const { base, revision } = readAdapterConfig(adapter);
  const onHub = (): string | undefined => hubModelOf(revision === undefined ? base : `${base}@${revision}`);
  if (isDownloadedModel(adapter)) {
    const found = onHub();
    if (found !== undefined) return found;
    throw unusableBase(
      file,
      `its base is ${JSON.stringify(base)}, but an adapter from the Hub must not select a local folder`,
      `Copy the adapter to another folder. ${remedy}`,
    );
  }
  const permit = (folder: string | undefined): void => {
    if (guard === undefined || (folder !== undefined && isAllowed(guard, folder))) return;
    // One message covers missing and forbidden folders, so that a submitter cannot probe the disk.
    throw new HelioError(
      'HELIO-1007',
      `${file} names the base ${JSON.stringify(base)}, which is not inside the host's data folders.`,
      remedy,
    );
  };
  // An absolute path is checked before it is accessed, because it may be a network share.
  if (path.isAbsolute(base)) permit(base);
  const local = localBaseOf(adapter, base);
  const found = local ?? onHub();
  if (found === local) permit(local);
  if (found === undefined) throw unusableBase(file, `its base model ${JSON.stringify(base)} was not found`, remedy);
  return found;
}

/**
 * PEFT stores a path as it was typed, and resolves it in the working directory. Failing that, the folders above the
 * adapter are tried. Output folders are often named after the base, so one that contains the adapter is skipped.
 */
function localBaseOf(adapter: string, base: string): string | undefined {
  const holdsModel = (folder: string): boolean =>
    existsSync(path.join(folder, 'config.json')) && !isAdapterFolder(folder);
  const typed = path.resolve(base);
  if (holdsModel(typed) || (typed !== adapter && isAdapterFolder(typed))) return typed;
  const above = withAncestors(adapter);
  return above
    .map((start) => path.resolve(start, base))
    .find((folder) => !above.includes(folder) && holdsModel(folder));
}

function isAllowed(guard: PathGuard, folder: string): boolean {
  try {
    guard(folder);
    return true;
  } catch (error) {
    if (error instanceof HelioError && error.code === 'HELIO-1007') return false;
    throw error;
  }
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
 * @param mayClassify whether the run's data may have labels, so that an encoder or an image model is accepted
 * @throws HelioError HELIO-3001, HELIO-4009
 */
export async function fetchModel(named: string, folder: string, guard?: PathGuard, mayClassify = false): Promise<void> {
  let adapter: string | undefined;
  for (let [name, depth] = [named, 0]; ; depth++) {
    await fetchHubModel(name, { mayClassify }).catch((error: unknown) => Promise.reject(asBaseOf(adapter, error)));
    adapter = placeOfModel(name, folder);
    if (!isAdapterFolder(adapter)) return;
    name = baseOf(adapter, depth, guard);
  }
}

/** The user did not name an adapter's base, so the remedy says which file does. */
function asBaseOf(adapter: string | undefined, error: unknown): unknown {
  const isUnusable = error instanceof HelioError && error.code === 'HELIO-3001';
  if (adapter === undefined || !isUnusable || error instanceof BaseReferenceError) return error;
  const copy = isDownloadedModel(adapter) ? ', in a copy of that folder' : '';
  const where = `To change the adapter's base, set base_model_name_or_path in ${path.join(adapter, ADAPTER_CONFIG)}${copy}.`;
  return new BaseReferenceError(error.code, error.what, `${error.remedy} ${where}`, { cause: error });
}

/**
 * Like `openWeights`, but an adapter is merged into its base, which {@link fetchModel} must have downloaded. Continuing
 * the adapter instead would tie the new run to its rank, targets and variant.
 */
export function openModel(folder: string, depth = 0): OpenedModel {
  if (!isAdapterFolder(folder)) return openWeights(folder);
  const name = baseOf(path.resolve(folder), depth);
  let base: OpenedModel;
  try {
    base = openModel(placeOfModel(name, ''), depth + 1);
  } catch (error) {
    throw asBaseOf(folder, error);
  }
  try {
    const notices = [...(base.notices ?? []), ...checkAdapterBase(folder, placeOfModel(name, ''))];
    return applyAdapter(folder, { ...base, notices }, nameOfModel(name));
  } catch (error) {
    base.close();
    throw error;
  }
}

/**
 * @returns the checksum of the job's base, which a run of version 0.5.0 or earlier has not recorded
 * @throws HelioError HELIO-3001 if the base is not the one with which the run began
 */
export function requireSameBase({ model }: Pick<Job, 'model'>, dataFolder: string): string {
  const folder = placeOfModel(model.base!, dataFolder);
  const checksum = modelChecksum(modelChain(folder));
  if (checksum === (model.baseSha256 ?? checksum)) return checksum;
  throw new HelioError(
    'HELIO-3001',
    `The base model ${folder} has changed since the run began: its weights or config.json differ from those that the run trained on.`,
    "Restore it, or set model.base in the run's run.yaml to a copy of the original. To train on the changed base, start a new run, without model.baseSha256.",
  );
}

/** A prepared job's base model, with the rows that the run added for new tokens. @throws as {@link requireSameBase} */
export function openBase({ model }: Pick<Job, 'model'>, dataFolder: string): OpenedModel {
  if (model.baseSha256 !== undefined) requireSameBase({ model }, dataFolder);
  const folder = placeOfModel(model.base!, dataFolder);
  if (model.classifier !== undefined) return openClassifier(folder, classifierOf({ model }), 'base');
  const base = openModel(folder);
  const size = model.config?.vocab_size;
  if (!isLanguage(base.model) || typeof size !== 'number') return base;
  return { ...base, ...withVocabulary({ model: base.model, parameters: base.parameters }, size) };
}

/**
 * Metadata for the weights of an adapter, which identify the full model below it. A Hub model needs none.
 * @param base the folder of the run's base
 */
export function baseMetadata(base: string): Readonly<Record<string, string>> {
  const full = modelChain(base).at(-1)!;
  return isDownloadedModel(full) ? {} : { base_name: path.basename(full), base_sha256: modelChecksum([full]) };
}

/**
 * An adapter names its base by path, but the model at that path may have been replaced since. A folder with another name
 * is the user's choice, and is not checked, unless it is that run after it was renamed to NAME-1, NAME-2, ….
 *
 * @returns a warning if the adapter has no {@link baseMetadata}, and its base is newer
 * @throws HelioError HELIO-3001 if the base has changed
 */
export function checkAdapterBase(adapter: string, base: string): readonly string[] {
  const file = path.join(adapter, ADAPTER_WEIGHTS);
  const opened = orUndefined(() => openSafetensors(file));
  opened?.close();
  const { base_name: name, base_sha256: checksum } = opened?.metadata ?? {};
  const isRenamed = existsSync(path.join(base, 'run.yaml')) && name === path.basename(base).replace(/-\d+$/, '');
  if (checksum !== undefined && (name === path.basename(base) || isRenamed) && existsSync(base)) {
    if (checksum === modelChecksum(modelChain(base))) return [];
    throw new BaseReferenceError(
      'HELIO-3001',
      `The base model ${base} has changed since the adapter ${adapter} was trained on it.`,
      `Use the merged model of the adapter's run. Or restore the base, or set base_model_name_or_path in ${ADAPTER_CONFIG} to a copy of the original.`,
    );
  }
  const savedMs = (...file: string[]): number => statSync(path.join(...file), { throwIfNoEntry: false })?.mtimeMs ?? 0;
  if (savedMs(base, 'summary.json') <= savedMs(adapter, ADAPTER_WEIGHTS)) return [];
  return [
    `The base ${base} was saved after the adapter. If it was trained again, the adapter does not fit it: use the merged model of the adapter's run.`,
  ];
}

/** Adapters are often saved without a tokenizer, and then use that of their base. */
export function tokenizerFolderOf(folder: string): string {
  const chain = modelChain(folder);
  return chain.find((each) => existsSync(path.join(each, 'tokenizer.json'))) ?? chain.at(-1)!;
}

/** Reads only config.json, so a `transformers` model has no tensors. @throws HelioError HELIO-3001 */
export function readFolderConfig(folder: string): ModelConfig {
  const chain = modelChain(folder);
  const file = path.join(chain.at(-1)!, 'config.json');
  try {
    return readModelConfig(readConfig(file));
  } catch (error) {
    throw asBaseOf(chain.at(-2), error);
  }
}
