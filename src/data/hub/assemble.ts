import { createHash } from 'node:crypto';
import { constants, createReadStream, existsSync, linkSync, readFileSync, rmSync, statfsSync } from 'node:fs';
import { copyFile } from 'node:fs/promises';
import path from 'node:path';
import { ADAPTER_WEIGHTS, readAdapterConfig } from '../../ml/models/adapter-config.ts';
import { classifierInputOf } from '../../ml/models/classifier-files.ts';
import { configReader } from '../../ml/models/config-reader.ts';
import { readModelConfig } from '../../ml/models/model.ts';
import { weightFiles } from '../../ml/models/shards.ts';
import { explainSystemError } from '../../util/errors.ts';
import { bytesOf, makeFolder } from '../../util/files.ts';
import { unusableModel } from './client.ts';
import type { RepoFile } from './local-cache.ts';

/** Selects the files that a model needs and collects them in a folder, verifying each hash. */

const METADATA_FILE = /^\w[\w.-]*\.(?:json|txt|jinja|model)$/;
const NAMED_TEMPLATE = /^additional_chat_templates\/\w[\w.-]*\.jinja$/;
const WEIGHTS = /^\w[\w.-]*\.safetensors$/;
const SINGLE = 'model.safetensors';
const INDEX = 'model.safetensors.index.json';
/** Disk space that a download leaves free. */
const RESERVED_BYTES = 2 ** 30;

export interface ModelSource {
  /** The model's name, for messages. */
  readonly name: string;
  readonly files: readonly RepoFile[];
  /** Files on this machine that may have the same content. */
  localCopies(file: RepoFile): readonly string[];
  download(file: RepoFile, to: string, isRight: (part: string) => Promise<boolean>): Promise<void>;
}

/**
 * Keeps files that are already in the folder and match their hash.
 *
 * @param isExternal accept any PyTorch model, not only those that the built-in engine can train
 * @param mayClassify also accept the base of a classifier
 * @returns how many files were taken from local copies
 * @throws HelioError HELIO-3001 when the model cannot be used
 */
export async function assemble(
  source: ModelSource,
  folder: string,
  isExternal: boolean,
  mayClassify = false,
): Promise<number> {
  const { name, files } = source;
  const hasWeights = files.some((file) => file.path === SINGLE || file.path === INDEX);
  const adapter = hasWeights || isExternal ? undefined : files.find((file) => file.path === ADAPTER_WEIGHTS);
  if (!hasWeights && adapter === undefined)
    throw unusableModel(
      name,
      'has no model.safetensors',
      'Name a model that has one: most that were made since 2023 do.',
    );
  makeFolder(folder);
  const beside = files.filter((file) => METADATA_FILE.test(file.path) || NAMED_TEMPLATE.test(file.path));
  const reused = await gather(source, beside, folder);
  // Validate the config before downloading gigabytes of weights.
  if (adapter !== undefined) readAdapterConfig(folder);
  else if (!isExternal) {
    const config = path.join(folder, 'config.json');
    if (!existsSync(config)) throw unusableModel(name, 'has no config.json', 'Name a language model.');
    const reader = configReader(readFileSync(config, 'utf8'), `${name}/config.json`);
    if (!(mayClassify && classifierInputOf(reader.json) !== undefined)) readModelConfig(reader);
  }
  return reused + (await gather(source, adapter === undefined ? weightsOf(source, folder) : [adapter], folder));
}

const TOKENIZER_FILE = /^(?:tokenizer|tokenizer_config|special_tokens_map|chat_template)\.(?:json|jinja)$/;

/** Like {@link assemble}, but only for the tokenizer and its chat template. */
export function assembleTokenizer(source: ModelSource, folder: string): Promise<number> {
  makeFolder(folder);
  return gather(
    source,
    source.files.filter((file) => TOKENIZER_FILE.test(file.path) || NAMED_TEMPLATE.test(file.path)),
    folder,
  );
}

/** Like {@link assemble}, but only for config.json. */
export function assembleConfig(source: ModelSource, folder: string): Promise<number> {
  makeFolder(folder);
  return gather(
    source,
    source.files.filter((file) => file.path === 'config.json'),
    folder,
  );
}

/** Shards are named in many ways, so the index decides which files are weights. */
function weightsOf({ name, files }: ModelSource, folder: string): readonly RepoFile[] {
  const available = new Map(files.filter((file) => WEIGHTS.test(file.path)).map((file) => [file.path, file]));
  const wanted = weightFiles(folder).map((file) => path.basename(file));
  const missing = wanted.find((file) => !available.has(file));
  if (missing === undefined) return wanted.map((file) => available.get(file)!);
  const single = available.get(SINGLE);
  if (single === undefined)
    throw unusableModel(
      name,
      `lacks ${JSON.stringify(missing)}, which its ${INDEX} names`,
      'Name another revision or model.',
    );
  // A converted model may have kept the index of the original.
  rmSync(path.join(folder, INDEX));
  return [single];
}

async function gather(source: ModelSource, files: readonly RepoFile[], folder: string): Promise<number> {
  const missing: RepoFile[] = [];
  let reused = 0;
  for (const file of files) {
    const to = path.join(folder, file.path);
    makeFolder(path.dirname(to));
    // The model may have changed since an earlier attempt without changing file sizes, so the hash is checked too.
    if (existsSync(to) && bytesOf(to) === file.size && (await hasContent(to, file))) continue;
    if (await reuse(source.localCopies(file), file, to)) reused++;
    else missing.push(file);
  }
  const rest = (file: RepoFile): number => Math.max(0, file.size - bytesOf(path.join(folder, `${file.path}.part`)));
  const bytes = missing.reduce((sum, file) => sum + rest(file), 0);
  const { bavail, bsize } = statfsSync(folder);
  if (bytes > 0 && bytes > bavail * bsize - RESERVED_BYTES)
    throw unusableModel(
      source.name,
      `needs ${(bytes / 1e9).toFixed(1)} GB, more than is free on the disk`,
      `Free some space, or set HELIOTROPE_HOME to another disk (the model is stored in ${path.dirname(folder)}).`,
    );
  for (const file of missing) await source.download(file, path.join(folder, file.path), (got) => hasContent(got, file));
  return reused;
}

/** A hard link takes no space, and survives when the cache is cleared. Across file systems the file is copied. */
async function reuse(copies: readonly string[], file: RepoFile, to: string): Promise<boolean> {
  for (const copy of copies) {
    if (!(await hasContent(copy, file).catch(() => false))) continue;
    for (const stale of [to, `${to}.part`]) rmSync(stale, { force: true });
    try {
      linkSync(copy, to);
    } catch {
      await copyFile(copy, to, constants.COPYFILE_FICLONE).catch((error: unknown) => {
        throw explainSystemError(error, `copy ${copy} to ${to}`);
      });
    }
    return true;
  }
  return false;
}

/** The Hub lists LFS files by SHA-256, and others by their git blob hash. */
async function hasContent(file: string, { size, hash: expected }: RepoFile): Promise<boolean> {
  if (expected === undefined) return true;
  const isLarge = expected.length === 64;
  const hash = isLarge ? createHash('sha256') : createHash('sha1').update(`blob ${size}\0`);
  for await (const piece of createReadStream(file, { highWaterMark: 2 ** 20 })) hash.update(piece as Buffer);
  return hash.digest('hex') === expected;
}
