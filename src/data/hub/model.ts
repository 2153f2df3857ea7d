import { existsSync, rmSync, statSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { isLocked, lockFile } from '../../util/file-lock.ts';
import { makeFolder, writeFileAtomic } from '../../util/files.ts';
import { readRebuildable } from '../../util/json-file.ts';
import { renamePath } from '../../util/platform/files.ts';
import { hubDownloadsFolder } from '../../util/state-folder.ts';
import type { DownloadOptions } from '../loading/web-files.ts';
import { assemble, assembleConfig, assembleTokenizer, type ModelSource } from './assemble.ts';
import { HubClient, HubUnavailable, unusableModel } from './client.ts';
import { HubCache, isOffline } from './local-cache.ts';
import { type HubModel, hubModelOf, hubNameOf, parseHubName } from './names.ts';

/** Downloads a Hugging Face Hub model once and caches it in the state folder. */

export { hubModelOf, hubNameOf };

export const nameOfModel = (named: string): string => hubNameOf(named) ?? named;

/** Resolves a model name in a run file: a local folder if one exists, otherwise the `hf://` name. */
export const resolveModelName = (named: string, folder: string): string =>
  existsSync(path.resolve(folder, named)) ? named : (hubModelOf(named) ?? named);

/** The folder in which a model is, or will be after its download. @param folder base of relative paths */
export function placeOfModel(named: string, folder: string): string {
  const name = hubNameOf(named);
  if (name === undefined) return path.resolve(folder, named);
  // Always two levels, so that no model's folder is inside another's. No owner is called "-".
  const owned = parseHubName(name).repo.includes('/') ? name : `-/${name}`;
  const flat = owned.replace(/@.*/, (revision) => revision.replaceAll('/', '%2F'));
  return path.join(downloadFolder(), flat);
}

const downloadFolder = (): string => path.join(hubDownloadsFolder(process.env), 'models');

/** Whether a folder holds a model that came from the Hub. */
export const isDownloadedModel = (folder: string): boolean =>
  path.resolve(folder, '..', '..') === path.resolve(downloadFolder());

/** Beside the model's folder. No model has this name, because "#" is not allowed in one. */
const hashesFileOf = (place: string): string => `${place}#hashes.json`;

/** The SHA-256 under which the Hub listed each large file of a downloaded model. Earlier versions recorded none. */
export const publishedHashes = (place: string): Readonly<Record<string, string>> =>
  readRebuildable(hashesFileOf(place), z.record(z.string(), z.string())) ?? {};

/** When {@link publishedHashes} were recorded, which is after the download; 0 if never. */
export const publishedHashesSavedMs = (place: string): number =>
  statSync(hashesFileOf(place), { throwIfNoEntry: false })?.mtimeMs ?? 0;

function recordHashes(place: string, { files }: ModelSource): void {
  const large = files.filter(({ hash }) => hash?.length === 64).map((file) => [file.path, file.hash]);
  writeFileAtomic(hashesFileOf(place), `${JSON.stringify(Object.fromEntries(large))}\n`);
}

export interface HubOptions extends Partial<Pick<DownloadOptions, 'say' | 'ca'>> {
  readonly environment?: NodeJS.ProcessEnv;
  /** Accept any PyTorch model, not only those that the built-in engine can train. */
  readonly isExternal?: boolean;
  /** Also accept an encoder or an image model, as the base of a classifier. */
  readonly mayClassify?: boolean;
}

/**
 * Downloads a Hub model unless it is cached; does nothing for a folder. An interrupted download resumes.
 *
 * @throws HelioError HELIO-3001 when the model does not exist or cannot be used; HELIO-4009 when a download fails
 */
export async function fetchHubModel(model: string, options: HubOptions = {}): Promise<void> {
  const named = hubNameOf(model);
  if (named === undefined) return;
  const { isExternal = false } = options;
  await fetchOnce(named, placeOfModel(model, ''), options, (source, folder) =>
    assemble(source, folder, isExternal, options.mayClassify),
  );
}

/**
 * Downloads only the tokenizer and chat template of a Hub model, unless they are cached. Throws like
 * {@link fetchHubModel}.
 *
 * @param model an `hf://` name
 * @returns their folder
 */
export const fetchHubTokenizer = (model: string, options: HubOptions = {}): Promise<string> =>
  fetchPart(model, 'tokenizer', options, assembleTokenizer);

/** Like {@link fetchHubTokenizer}, for config.json. */
export const fetchHubConfig = (model: string, options: HubOptions = {}): Promise<string> =>
  fetchPart(model, 'config', options, assembleConfig);

async function fetchPart(model: string, part: string, options: HubOptions, collect: Collect): Promise<string> {
  const whole = placeOfModel(model, '');
  if (existsSync(whole)) return whole;
  const place = `${whole}#${part}`;
  await fetchOnce(hubNameOf(model)!, place, options, collect);
  return place;
}

/** Collects the wanted files of a model in a folder. @returns how many were taken from local copies */
type Collect = (source: ModelSource, folder: string) => Promise<number>;

async function fetchOnce(named: string, place: string, options: HubOptions, collect: Collect): Promise<void> {
  if (existsSync(place)) return;
  const say = options.say ?? ((sentence) => process.stderr.write(`${sentence}\n`));
  // Lock, because two processes that write the same file would corrupt each other's download.
  makeFolder(path.dirname(place));
  const unlock = await acquireDownloadLock(place, () => say(`another process is fetching ${named}; waiting for it`));
  try {
    if (!existsSync(place)) await fetchInto(place, parseHubName(named), { ...options, say, collect });
  } finally {
    unlock();
  }
}

async function acquireDownloadLock(place: string, onWait: () => void): Promise<() => void> {
  for (let hasWaited = false; ; hasWaited = true) {
    try {
      return lockFile(`${place}.lock`);
    } catch (error) {
      if (!isLocked(error)) throw explainSystemError(error, `store ${place}`);
      if (!hasWaited) onWait();
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    }
  }
}
const POLL_MS = 500;

type FetchOptions = HubOptions & Pick<DownloadOptions, 'say'> & { readonly collect: Collect };

async function fetchInto(place: string, model: HubModel, options: FetchOptions): Promise<void> {
  const { environment = process.env, say, collect } = options;
  const cache = new HubCache(model, environment);
  const part = `${place}.part`;
  try {
    if (isOffline(environment))
      throw new HubUnavailable(
        model.name,
        `is missing or incomplete in ${cache.folder}, and offline mode is on`,
        `Unset HF_HUB_OFFLINE and TRANSFORMERS_OFFLINE, or run \`hf download ${model.repo}\` while online.`,
      );
    const client = new HubClient(model, environment, options);
    const source: ModelSource = {
      name: model.name,
      files: await client.list(part),
      localCopies: (file) => cache.candidates(file),
      download: (file, to, isRight) => client.download(file, to, isRight),
    };
    const reused = await collect(source, part);
    if (reused > 0) say(`reused ${reused} of the files of ${model.name} from ${cache.folder}`);
    recordHashes(place, source);
    renamePath(part, place);
  } catch (error) {
    if (!(error instanceof HubUnavailable) || !(await copyFromCache(place, model, cache, options))) throw error;
    say(`the Hub is not available for ${model.name}: using the copy in ${cache.folder}, which may be older`);
    rmSync(part, { recursive: true, force: true });
  }
}

/** @returns false when the cache lacks a file that the model needs, or has a damaged one */
async function copyFromCache(place: string, model: HubModel, cache: HubCache, options: FetchOptions): Promise<boolean> {
  const { isExternal = false } = options;
  const files = cache.snapshot();
  // `AutoModel` downloads no tokenizer, and an incomplete copy in our cache would never be completed.
  // An adapter can use the tokenizer of its base.
  const isUsable = files.some((file) => /^(tokenizer|adapter_config|preprocessor_config)\.json$/.test(file.path));
  if (files.length === 0 || !(isExternal || isUsable)) return false;
  const source: ModelSource = {
    name: model.name,
    files,
    localCopies: (wanted) => files.filter((file) => file.path === wanted.path).map((file) => file.source),
    download: (file) => Promise.reject(unusableModel(model.name, `has a damaged ${file.path}`, 'Download it again.')),
  };
  const staging = `${place}.cached`;
  rmSync(staging, { recursive: true, force: true });
  try {
    await options.collect(source, staging);
    recordHashes(place, source);
    renamePath(staging, place);
    return true;
  } catch (error) {
    if (!(error instanceof HelioError) || error.code !== 'HELIO-3001') throw error;
    options.say(`the copy in ${cache.folder} cannot be used: ${error.what}`);
    return false;
  } finally {
    rmSync(staging, { recursive: true, force: true });
  }
}
