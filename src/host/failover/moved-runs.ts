import { existsSync } from 'node:fs';
import path from 'node:path';
import { readHosting, writeHosting } from '../../coordinator/run-folder/hosting-file.ts';
import { listRuns } from '../../coordinator/run-folder/run-folder.ts';
import { lockFolder } from '../../coordinator/run-folder/run-lock.ts';
import { removeRunFolder } from '../../coordinator/run-folder/run-secrets.ts';
import { backoffMs } from '../../util/backoff.ts';
import { makeFolder } from '../../util/files.ts';
import { unlessDamaged } from '../../util/json-file.ts';
import type { Cluster } from './cluster.ts';
import type { ClusterSnapshot } from './presence.ts';
import { removedOf } from './tables.ts';

const POLL_MS = 5_000;
/** Maximum backoff. The delay doubles after each failure, because every retry downloads the files again. */
const MAX_BACKOFF_MS = 3_600_000;

/**
 * Tracks the local folders of runs that moved to another host. When such a run finishes, its model and report are
 * copied here, because local commands read the folder and the other host may be down by then. When the run is removed,
 * the local folder is removed too.
 */
export class MovedRuns {
  readonly #cluster: Cluster;
  /** Runs whose results are not here yet, by name, with the time of the next attempt and the backoff after it. */
  readonly #missing = new Map<string, { readonly fromMs: number; readonly waitMs: number }>();
  /** By name, the stable IDs of runs that moved to another host and whose results were copied back here. */
  readonly #copied = new Map<string, string>();
  readonly #copying = new Map<string, Promise<void>>();
  #isPolling = false;
  #removalCheckMs = Number.NEGATIVE_INFINITY;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
    const { runs } = cluster.options;
    for (const name of listRuns(runs)) {
      const { copy, stage } = unlessDamaged(() => readHosting(path.join(runs, name))) ?? {};
      if (copy !== undefined && stage === 'over') this.#copied.set(name, copy);
      else if (copy !== undefined) this.add(name);
    }
  }

  /** Starts tracking a run that moved to another host. */
  add(name: string): void {
    this.#missing.set(name, { fromMs: 0, waitMs: POLL_MS });
  }

  /** Copies and tracks a finished run that this host never had. Does nothing for any other run. */
  copy(name: string): Promise<void> {
    const copying = this.#copying.get(name) ?? this.#copy(name).finally(() => this.#copying.delete(name));
    this.#copying.set(name, copying);
    return copying;
  }

  async #copy(name: string): Promise<void> {
    const folder = path.join(this.#cluster.options.runs, name);
    const run = await this.#cluster.find(name);
    if (run?.hosting.stage !== 'over' || this.#cluster.held.has(name) || existsSync(folder)) return;
    makeFolder(folder);
    // Until the copy is complete, the folder looks like that of a run that has moved, also after a restart.
    writeHosting(folder, { stage: 'live', copy: run.copy });
    if (!(await this.#fetchResults(name).catch(() => false))) this.add(name);
  }

  /** Called once a second. Failures are logged and retried with backoff. */
  async look({ runs }: ClusterSnapshot): Promise<void> {
    const { disk, whyNotReady, options, held } = this.#cluster;
    for (const { name, copy } of runs)
      if (this.#copied.get(name) === copy && !held.has(name)) {
        this.#copied.delete(name);
        this.add(name);
      }
    if (this.#isPolling || disk.isFull || whyNotReady !== null) return;
    this.#isPolling = true;
    for (const [name, { fromMs, waitMs }] of this.#missing) {
      if (performance.now() < fromMs) continue;
      try {
        if (await this.#fetchResults(name)) this.#missing.delete(name);
        else this.#missing.set(name, { fromMs: performance.now() + POLL_MS, waitMs: POLL_MS });
      } catch (error) {
        options.say(`Could not copy the results of ${name} to this host yet: ${String(error)}`);
        this.#missing.set(name, { fromMs: performance.now() + waitMs, waitMs: backoffMs(1, waitMs, MAX_BACKOFF_MS) });
      }
    }
    // If the database is unavailable, the next poll retries.
    if (performance.now() - this.#removalCheckMs > POLL_MS) await this.#deleteRemoved().catch(() => {});
    this.#isPolling = false;
  }

  /** Deletes the folders of runs that were removed on another host. Otherwise their data and keys would remain here. */
  async #deleteRemoved(): Promise<void> {
    this.#removalCheckMs = performance.now();
    if (this.#copied.size === 0) return;
    const { ask, held, options } = this.#cluster;
    const removed = await removedOf(ask, [...this.#copied.values()]);
    for (const [name, copy] of this.#copied) {
      if (!removed.has(copy)) continue;
      this.#copied.delete(name);
      const folder = path.join(options.runs, name);
      if (held.has(name) || unlessDamaged(() => readHosting(folder))?.copy !== copy) continue;
      try {
        const unlock = lockFolder(folder);
        removeRunFolder(folder, unlock);
        unlock();
        options.say(`${name} was removed on another host, so its local folder was deleted`);
      } catch (error) {
        options.say(`${name} was removed on another host, but its local folder could not be deleted: ${String(error)}`);
      }
    }
  }

  /** Copies the results if the run has finished. @returns whether nothing remains to be copied */
  async #fetchResults(name: string): Promise<boolean> {
    const { held, options } = this.#cluster;
    const folder = path.join(options.runs, name);
    const own = unlessDamaged(() => readHosting(folder));
    if (held.has(name) || own?.copy === undefined) return true;
    const run = await this.#cluster.find(name);
    if (run?.copy !== own.copy) {
      // The run was removed, its name was reused, or it was never in this database. Leave the folder unchanged.
      this.#copied.set(name, own.copy);
      return true;
    }
    if (run.hosting.stage !== 'over') return false;
    await this.#cluster.copyHere(run);
    this.#copied.set(name, run.copy);
    options.say(`${name} has ended: its model and report were copied to this host`);
    return true;
  }
}
