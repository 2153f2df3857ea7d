/**
 * Identifies a base model by its content, so that trained adapters are never combined with other weights. The files are
 * hashed whole, because samples would miss edited rows of an embedding.
 */
import { createHash } from 'node:crypto';
import { closeSync, existsSync, openSync, readSync, statSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { isDownloadedModel, publishedHashes, publishedHashesSavedMs } from '../../data/hub/model.ts';
import { baseHashesFolder } from '../../island/node/storage/local-base.ts';
import { fingerprintOf } from '../../island/node/storage/verified-bases.ts';
import { ADAPTER_CONFIG, ADAPTER_WEIGHTS } from '../../ml/models/adapter-config.ts';
import { readConfig } from '../../ml/models/config-file.ts';
import { isAdapterFolder } from '../../ml/models/model-folder.ts';
import { weightFiles } from '../../ml/models/shards.ts';
import { orUndefined } from '../../util/attempt.ts';
import { explainSystemError } from '../../util/errors.ts';
import { hashInThreads } from '../../util/file-hash.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { readRebuildable } from '../../util/json-file.ts';
import { parsedFile } from '../../util/parsed-files.ts';
import { stateFolder } from '../../util/state-folder.ts';

const CHUNK_BYTES = 2 ** 22;
/** These keys, and the order of all keys, may change when a library saves the same model again. */
const PROVENANCE = new Set(['base_model_name_or_path', '_name_or_path', 'transformers_version', 'peft_version']);

/**
 * The SHA-256 of a model's weights and configuration, wherever its folders are. A large file is read only once on each
 * machine, and not at all if the Hub has listed its hash.
 *
 * @param chain the folders of its adapters, and then that of the full model
 * @throws HelioError if a file cannot be read
 */
export function modelChecksum(chain: readonly string[]): string {
  const hash = createHash('sha256');
  for (const folder of chain) {
    const isAdapter = isAdapterFolder(folder);
    const file = path.join(folder, isAdapter ? ADAPTER_CONFIG : 'config.json');
    const settings = Object.entries(readConfig(file).json).filter(([key]) => !PROVENANCE.has(key));
    hash.update(JSON.stringify(settings.toSorted(([a], [b]) => (a < b ? -1 : 1))));
    for (const weights of isAdapter ? [path.join(folder, ADAPTER_WEIGHTS)] : weightFiles(folder))
      hash.update(weightsChecksum(weights));
  }
  return hash.digest('hex');
}

/** The SHA-256 of one file of weights. @throws HelioError if it cannot be read */
export const weightsChecksum = (file: string): string =>
  parsedFile(file, () => listedChecksum(file) ?? cachedChecksum(file), 'checksum');

/** The Hub's hash of a downloaded file that has not been written to since. */
function listedChecksum(file: string): string | undefined {
  const folder = path.dirname(file);
  const isUnchanged =
    isDownloadedModel(folder) && existsSync(file) && statSync(file).mtimeMs <= publishedHashesSavedMs(folder);
  return isUnchanged ? publishedHashes(folder)[path.basename(file)] : undefined;
}

/** By fingerprint, in case the state folder is read-only. */
const known = new Map<string, string>();

const recordOf = (fingerprint: string): string =>
  path.join(baseHashesFolder(stateFolder(process.env)), `${fingerprint}.sha256.json`);

const recalled = (fingerprint: string): string | undefined =>
  known.get(fingerprint) ?? readRebuildable(recordOf(fingerprint), z.string().length(64));

function remember(fingerprint: string, checksum: string): string {
  known.set(fingerprint, checksum);
  orUndefined(() => writeFileAtomic(recordOf(fingerprint), JSON.stringify(checksum)));
  return checksum;
}

function cachedChecksum(file: string): string {
  const fingerprint = fingerprintOf(file);
  if (fingerprint === undefined) return checksumOf(file);
  return recalled(fingerprint) ?? remember(fingerprint, checksumOf(file));
}

/**
 * Hashes the shards of a full model on all cores, so that {@link modelChecksum} need not read them.
 * @throws HelioError if a file cannot be read
 */
export async function hashShards(folder: string): Promise<void> {
  const unknown = weightFiles(folder).flatMap((file) => {
    const fingerprint = listedChecksum(file) === undefined ? fingerprintOf(file) : undefined;
    return fingerprint === undefined || recalled(fingerprint) !== undefined ? [] : [{ file, fingerprint }];
  });
  const spans = unknown.map(({ file }) => [{ file, begin: 0, length: statSync(file).size }]);
  for (const [i, checksum] of (await hashInThreads(spans, 1)).entries()) remember(unknown[i]!.fingerprint, checksum);
}

function checksumOf(file: string): string {
  const [hash, chunk] = [createHash('sha256'), Buffer.allocUnsafe(CHUNK_BYTES)];
  let descriptor: number | undefined;
  try {
    descriptor = openSync(file, 'r');
    for (let bytes = readSync(descriptor, chunk); bytes > 0; bytes = readSync(descriptor, chunk))
      hash.update(chunk.subarray(0, bytes));
    return hash.digest('hex');
  } catch (error) {
    throw explainSystemError(error, `read ${file}`);
  } finally {
    if (descriptor !== undefined) closeSync(descriptor);
  }
}
