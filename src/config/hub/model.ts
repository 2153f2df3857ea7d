import { existsSync, renameSync, rmSync } from 'node:fs';
import path from 'node:path';
import type { DownloadOptions } from '../../island/node/data/web-files.ts';
import { stateFolder } from '../../island/node/storage/state-folder.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { isLocked, lockFile } from '../../util/file-lock.ts';
import { makeFolder } from '../../util/files.ts';
import { assemble, type ModelSource } from './assemble.ts';
import { HubClient, HubUnavailable, unusable } from './client.ts';
import { HubCache, isOffline } from './local-cache.ts';
import { type HubModel, hubModelOf, hubNameOf, parseHubName } from './names.ts';

/**
 * Models of the Hugging Face Hub are fetched once, and kept in the state folder. `hub/` has the parts: the ways to
 * name a model, the HTTP client, the token and cache of Hugging Face's own tools, and the choice and check of files.
 */

export { hubModelOf, hubNameOf };

/** A base as people know it: a model of the Hub by its name, a folder as it is. */
export const nameOfModel = (named: string): string => hubNameOf(named) ?? named;

/** What a run file names, so that it is the same wherever it is read from: a folder of that name comes first. */
export const asNamed = (named: string, folder: string): string =>
  existsSync(path.resolve(folder, named)) ? named : (hubModelOf(named) ?? named);

/** Where a model lies, or will lie once it was fetched. @param folder where relative paths start */
export function placeOfModel(named: string, folder: string): string {
  const name = hubNameOf(named);
  if (name === undefined) return path.resolve(folder, named);
  // Always two levels, so that no model's folder is inside another's. No owner is called "-".
  const owned = parseHubName(name).repo.includes('/') ? name : `-/${name}`;
  const flat = owned.replace(/@.*/, (revision) => revision.replaceAll('/', '%2F'));
  return path.join(stateFolder(process.env), 'models', flat);
}

export interface HubOptions extends Partial<Pick<DownloadOptions, 'say' | 'ca'>> {
  readonly environment?: NodeJS.ProcessEnv;
  /** Any model, as PyTorch may know it; otherwise only one that islands of this package can train. */
  readonly isExternal?: boolean;
}

/**
 * Fetches a model of the Hub that is not here yet; does nothing for a folder. An interrupted download resumes.
 *
 * @throws HelioError HELIO-3001 when there is no such model, or none that can be used; HELIO-4009 when a file cannot be had
 */
export async function fetchHubModel(model: string, options: HubOptions = {}): Promise<void> {
  const named = hubNameOf(model);
  const place = placeOfModel(model, '');
  if (named === undefined || existsSync(place)) return;
  const say = options.say ?? ((sentence) => process.stderr.write(`${sentence}\n`));
  // Two that write into one file would both have to begin again.
  makeFolder(path.dirname(place));
  const unlock = await soleFetcher(place, () => say(`another process is fetching ${named}; waiting for it`));
  try {
    if (!existsSync(place)) await fetchInto(place, parseHubName(named), { ...options, say });
  } finally {
    unlock();
  }
}

async function soleFetcher(place: string, waits: () => void): Promise<() => void> {
  for (let told = false; ; told = true) {
    try {
      return lockFile(`${place}.lock`);
    } catch (error) {
      if (!isLocked(error)) throw explainSystemError(error, `keep ${place}`);
      if (!told) waits();
      await new Promise((resolve) => setTimeout(resolve, LOOK_MS));
    }
  }
}
const LOOK_MS = 500;

type FetchOptions = HubOptions & Pick<DownloadOptions, 'say'>;

async function fetchInto(place: string, model: HubModel, options: FetchOptions): Promise<void> {
  const { environment = process.env, isExternal = false, say } = options;
  const cache = new HubCache(model, environment);
  const part = `${place}.part`;
  try {
    if (isOffline(environment))
      throw new HubUnavailable(
        model.name,
        `is not whole in ${cache.folder}, and offline mode forbids fetching it`,
        `Unset HF_HUB_OFFLINE and TRANSFORMERS_OFFLINE, or run \`hf download ${model.repo}\` where there is a connection.`,
      );
    const client = new HubClient(model, environment, options);
    const source: ModelSource = {
      name: model.name,
      files: await client.list(part),
      localCopies: (file) => cache.candidates(file),
      download: (file, to, isRight) => client.download(file, to, isRight),
    };
    const reused = await assemble(source, part, isExternal);
    if (reused > 0) say(`reused ${reused} of the files of ${model.name} from ${cache.folder}`);
    renameSync(part, place);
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
  // `AutoModel` downloads no tokenizer. What is kept here is never completed later.
  if (files.length === 0 || !(isExternal || files.some((file) => file.path === 'tokenizer.json'))) return false;
  const source: ModelSource = {
    name: model.name,
    files,
    localCopies: (wanted) => files.filter((file) => file.path === wanted.path).map((file) => file.source),
    download: (file) => Promise.reject(unusable(model.name, `has a damaged ${file.path}`, 'Download it again.')),
  };
  const staging = `${place}.cached`;
  rmSync(staging, { recursive: true, force: true });
  try {
    await assemble(source, staging, isExternal);
    renameSync(staging, place);
    return true;
  } catch (error) {
    if (!(error instanceof HelioError) || error.code !== 'HELIO-3001') throw error;
    options.say(`the copy in ${cache.folder} cannot be used: ${error.what}`);
    return false;
  } finally {
    rmSync(staging, { recursive: true, force: true });
  }
}
