/**
 * Keeps a provider's training state within `machine.diskGB`. It deletes only what can be downloaded or trained again:
 * checkpoints, cached data and base models. Receipts, results, keys, audit logs and privacy ledgers are never deleted.
 */
import { lstatSync, readdirSync, rmSync } from 'node:fs';
import path from 'node:path';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { minParameterCounts } from '../../../island/core/memory-need.ts';
import { piecesIn } from '../../../island/node/data/piece-files.ts';
import { BaseCache, baseCacheFolder } from '../../../island/node/storage/base-cache.ts';
import { pausedIn } from '../../../island/node/storage/paused-files.ts';
import { checkpointDiskBytes, minStoredBaseBytes } from '../../../island/trainer/disk-need.ts';
import { openSafetensors } from '../../../ml/tensor/safetensors-file.ts';
import { orUndefined } from '../../../util/attempt.ts';
import { providerFolders } from './run-folders.ts';

/** Something that may be deleted: a run's checkpoints and cached data, or a base model. */
interface Disposable {
  readonly paths: readonly string[];
  readonly bytes: number;
  readonly usedAtMs: number;
}

/** A host that is silent for this long is not expected to continue its run. */
const ABANDONED_MS = 30 * 86_400_000;
/** Another island of this machine may be about to load a base that was used this recently. */
const BASE_IN_USE_MS = 600_000;
const CHECKPOINT = /^checkpoint-.*\.safetensors$/;

/** The least that a job's base takes, and an estimate of its checkpoints. Zero if the model's size is unknown. */
export function diskNeedOf(job: Job): { readonly baseBytes: number; readonly stateBytes: number } {
  const { trained = 0, frozen = 0 } = minParameterCounts(job) ?? {};
  return { baseBytes: minStoredBaseBytes(job, frozen), stateBytes: checkpointDiskBytes(trained) };
}

export class DiskQuota {
  readonly #state: string;
  readonly #island: string;

  /** @param island the site's current island name. The folders of other islands are left alone. */
  constructor(stateFolder: string, island: string) {
    this.#state = stateFolder;
    this.#island = island;
  }

  get usedBytes(): number {
    return this.#bytesWith(this.#runFolders());
  }

  /**
   * Deletes a finished run's checkpoints and cached data.
   * @param hasResult whether the island saw the end, and so has saved its personalized model
   * @returns the bytes freed
   */
  cleanRun(folder: string, hasResult: boolean): number {
    return remove([disposableIn(folder, hasResult)]);
  }

  /** Like {@link cleanRun}, for the folders in which the island trained for a run under any name. */
  cleanRunUnderAllNames(run: string): number {
    const folders = providerFolders(this.#state, this.#island).filter((at) => path.basename(at).startsWith(`${run}-`));
    return remove(folders.map((folder) => disposableIn(folder, false)));
  }

  /**
   * Deletes abandoned runs, and then the least recently used runs and bases until at most `maxBytes` are used, besides
   * the current run's folder.
   *
   * @param keep the current run's folder, and whether the most recently used base is that run's
   * @returns the bytes freed
   */
  trim(
    maxBytes: number,
    keep: { readonly folder?: string | undefined; readonly base: boolean },
    nowMs: number,
  ): number {
    const others = this.#runFolders().filter(
      (folder) => keep.folder === undefined || path.resolve(folder) !== path.resolve(keep.folder),
    );
    const runs = others.map((folder) => disposableIn(folder, false));
    const bases = new BaseCache(baseCacheFolder(this.#state))
      .list()
      .slice(keep.base ? 1 : 0)
      .filter(({ usedAtMs }) => nowMs - usedAtMs > BASE_IN_USE_MS)
      .map(({ file, bytes, usedAtMs }) => ({ paths: [file], bytes, usedAtMs }));
    let excessBytes = this.#bytesWith(others) - maxBytes;
    return remove(
      [...runs, ...bases]
        .toSorted((a, b) => a.usedAtMs - b.usedAtMs)
        .filter((each) => {
          const isDue = excessBytes > 0 || (runs.includes(each) && nowMs - each.usedAtMs > ABANDONED_MS);
          if (isDue) excessBytes -= each.bytes;
          return isDue;
        }),
    );
  }

  #bytesWith(runFolders: readonly string[]): number {
    return sum([baseCacheFolder(this.#state), ...runFolders].map((at) => measure(at).bytes));
  }

  /** Runs that were joined by link are in `islands/RUN-NAME`, and leased or paused ones in `leases/NAME/N`. */
  #runFolders(): readonly string[] {
    const leased = entriesOf(path.join(this.#state, 'leases')).flatMap(entriesOf);
    return [...providerFolders(this.#state, this.#island), ...leased];
  }
}

/** Checkpoints are the only copy of a site's personalized layers until its model is saved. */
function disposableIn(folder: string, hasResult: boolean): Disposable {
  const checkpoints = entriesOf(folder).filter(
    (file) => CHECKPOINT.test(path.basename(file)) && (hasResult || !isPersonalized(file)),
  );
  const paths = [...checkpoints, piecesIn(folder), pausedIn(folder), path.join(folder, 'tokens')];
  const sizes = paths.map(measure);
  return { paths, bytes: sum(sizes.map(({ bytes }) => bytes)), usedAtMs: Math.max(...sizes.map(({ atMs }) => atMs)) };
}

function isPersonalized(checkpoint: string): boolean {
  const opened = orUndefined(() => openSafetensors(checkpoint));
  opened?.close();
  return opened?.metadata.personal !== undefined;
}

/** A file that cannot be deleted now, such as an open one on Windows, is tried again by the next call. */
function remove(all: readonly Disposable[]): number {
  const paths = all.flatMap((each) => each.paths);
  for (const at of paths) orUndefined(() => rmSync(at, { recursive: true, force: true }));
  return sum(all.map(({ bytes }) => bytes)) - sum(paths.map((at) => measure(at).bytes));
}

/** The size and latest change of a file or folder. Symbolic links are not followed. */
function measure(at: string): { readonly bytes: number; readonly atMs: number } {
  const status = orUndefined(() => lstatSync(at));
  if (status === undefined) return { bytes: 0, atMs: 0 };
  if (!status.isDirectory()) return { bytes: status.size, atMs: status.mtimeMs };
  const parts = entriesOf(at).map(measure);
  return { bytes: sum(parts.map(({ bytes }) => bytes)), atMs: parts.reduce((max, { atMs }) => Math.max(max, atMs), 0) };
}

const entriesOf = (folder: string): readonly string[] =>
  (orUndefined(() => readdirSync(folder)) ?? []).map((name) => path.join(folder, name));

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);
