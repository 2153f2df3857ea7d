import path from 'node:path';
import { readHosting } from '../../run/folder/hosting-file.ts';
import { listRuns } from '../../run/folder/run-folder.ts';
import { lockFolder } from '../../run/folder/run-lock.ts';
import { removeRunFolder } from '../../run/folder/run-secrets.ts';
import { backoffMs } from '../../util/backoff.ts';
import type { Cluster } from './cluster.ts';
import type { Look } from './presence.ts';
import { removedOf } from './tables.ts';

const LOOK_MS = 5_000;
/** After each failure twice as long: what was fetched in vain is fetched again. */
const MOST_WAIT_MS = 3_600_000;

/**
 * Folders of runs that this host had, and that went on elsewhere. Once such a run is over, its folder here gets the model and the report as well: commands on this machine read the
 * folder, and its host may be gone by then. One that is removed goes here as well.
 */
export class LeftRuns {
  readonly #cluster: Cluster;
  /** What is not here yet, by name: when it is looked at next, and how long after that. */
  readonly #missing = new Map<string, { readonly fromMs: number; readonly waitMs: number }>();
  /** What is here, and of which run it is: that one may go on again. */
  readonly #here = new Map<string, string>();
  #isLooking = false;
  #askedMs = Number.NEGATIVE_INFINITY;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
    const { runs } = cluster.options;
    for (const name of listRuns(runs)) {
      const { copy, stage } = readHosting(path.join(runs, name)) ?? {};
      if (copy !== undefined && stage === 'over') this.#here.set(name, copy);
      else if (copy !== undefined) this.add(name);
    }
  }

  /** Another host has it now. */
  add(name: string): void {
    this.#missing.set(name, { fromMs: 0, waitMs: LOOK_MS });
  }

  /** Called once a second. What fails is said, and tried again later. */
  async look({ runs }: Look): Promise<void> {
    const { disk, whyNotReady, options, held } = this.#cluster;
    for (const { name, copy } of runs)
      if (this.#here.get(name) === copy && !held.has(name)) {
        this.#here.delete(name);
        this.add(name);
      }
    if (this.#isLooking || disk.isFull || whyNotReady !== null) return;
    this.#isLooking = true;
    for (const [name, { fromMs, waitMs }] of this.#missing) {
      if (performance.now() < fromMs) continue;
      try {
        if (await this.#isDone(name)) this.#missing.delete(name);
        else this.#missing.set(name, { fromMs: performance.now() + LOOK_MS, waitMs: LOOK_MS });
      } catch (error) {
        options.say(`What became of ${name} is not here yet: ${String(error)}`);
        this.#missing.set(name, { fromMs: performance.now() + waitMs, waitMs: backoffMs(1, waitMs, MOST_WAIT_MS) });
      }
    }
    // A database that is away is asked again.
    if (performance.now() - this.#askedMs > LOOK_MS) await this.#forgetRemoved().catch(() => {});
    this.#isLooking = false;
  }

  /** What was removed at one host would otherwise be found again at another, with its key. */
  async #forgetRemoved(): Promise<void> {
    this.#askedMs = performance.now();
    if (this.#here.size === 0) return;
    const { ask, held, options } = this.#cluster;
    const removed = await removedOf(ask, [...this.#here.values()]);
    for (const [name, copy] of this.#here) {
      if (!removed.has(copy)) continue;
      this.#here.delete(name);
      const folder = path.join(options.runs, name);
      if (held.has(name) || readHosting(folder)?.copy !== copy) continue;
      try {
        const unlock = lockFolder(folder);
        removeRunFolder(folder);
        unlock();
        options.say(`${name} was removed at another host: it is gone here, too`);
      } catch (error) {
        options.say(`${name} was removed at another host, and its folder here could not be: ${String(error)}`);
      }
    }
  }

  /** Whether there is nothing to bring here any more. */
  async #isDone(name: string): Promise<boolean> {
    const { held, options } = this.#cluster;
    const folder = path.join(options.runs, name);
    const own = readHosting(folder);
    if (held.has(name) || own?.copy === undefined) return true;
    const run = await this.#cluster.find(name);
    if (run?.copy !== own.copy) {
      // Either it was removed, or another run has its name by now, or this database never had it: then it stays as it is.
      this.#here.set(name, own.copy);
      return true;
    }
    if (run.hosting.stage !== 'over') return false;
    await this.#cluster.copyHere(run);
    this.#here.set(name, run.copy);
    options.say(`${name} is over: its model and report are here, too`);
    return true;
  }
}
