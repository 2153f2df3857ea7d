import path from 'node:path';
import type { Summary } from '../../report/records.ts';
import { readJson } from '../../run/folder/run-folder.ts';
import { type ErrorCode, HelioError } from '../../util/errors.ts';
import { freeRuns, isRoomElsewhere, lostRuns, runsToLeave, runsToTake } from './choice.ts';
import type { Cluster } from './cluster.ts';
import { AloneWatch } from './failure-detector.ts';
import type { Held } from './owned-run.ts';
import type { Look } from './presence.ts';
import { isReady } from './proxy.ts';
import type { SharedRun } from './tables.ts';

/** How often the database is told what has changed of a run, and the lines of lists. */
const SYNC_MS = 2_000;
const LINE_MS = 5_000;
/** A run that this host cannot go on with is left to the others for so long. */
const AVOID_MS = 60_000;
/** One of a newer version: this host is to be updated first. */
const AVOID_NEWER_MS = 3_600_000;
const ENDS_MS = 10_000;
/** What is wrong with a host, and not with a run: data or a disk that another may have. */
const OF_THE_HOST: ReadonlySet<ErrorCode> = new Set([
  'HELIO-1003',
  'HELIO-1005',
  'HELIO-1007',
  'HELIO-3002',
  'HELIO-3003',
  'HELIO-3004',
  'HELIO-3006',
]);

/** What is done here with the runs that change hands. */
export interface RunsHere {
  /** Goes on with a run whose folder is there. @returns whether it does: why not is told */
  readonly begin: (held: Held) => Promise<boolean>;
  /** Ends one that another host has now. */
  readonly lose: (name: string, why: HelioError) => void;
  /** Ends one that this host can do no more for: {@link RunTaking.failed} hears of it. */
  readonly fail: (name: string, why: HelioError) => void;
  /** What lists show of it; rejects where that cannot be read at this moment. */
  readonly line: (name: string) => Promise<string | undefined>;
}

/** Takes runs that have no host, lets those go that another has, and keeps the database up to date with the rest. */
export class RunTaking {
  readonly #cluster: Cluster;
  readonly #here: RunsHere;
  readonly #seen = new Map<string, { readonly looks: number; readonly sinceMs: number }>();
  readonly #avoidedMs = new Map<string, number>();
  readonly #taking = new Set<string>();
  #syncing: Promise<void> | undefined;
  #syncMs = 0;
  #lineMs = 0;
  #isFailing = false;
  #isAsking = false;
  readonly #alone = new AloneWatch();

  readonly #takes: boolean;

  /** @param takes whether this host takes runs of others: one that was begun for a single run does not */
  constructor(cluster: Cluster, here: RunsHere, takes: boolean) {
    this.#cluster = cluster;
    this.#here = here;
    this.#takes = takes;
  }

  /** Once a second. */
  see(look: Look): void {
    const { host, mostRuns, load, disk, options } = this.#cluster;
    const nowMs = performance.now();
    const held = new Map([...this.#cluster.held.values()].map(({ given }) => [given.copy, given]));
    for (const run of lostRuns(look, { held })) this.#lose(run, look);
    for (const { name } of runsToLeave(this.#cluster.held.values(), look.peers, disk.isFull))
      this.#here.fail(name, isFull(options.runs));
    const free = freeRuns(look, { host, held });
    const gone = new Set(this.#seen.keys());
    for (const { copy } of free) {
      const before = this.#seen.get(copy) ?? { looks: 0, sinceMs: nowMs };
      this.#seen.set(copy, { ...before, looks: before.looks + 1 });
      gone.delete(copy);
    }
    for (const copy of gone) this.#seen.delete(copy);
    for (const [copy, untilMs] of this.#avoidedMs) if (untilMs <= nowMs) this.#avoidedMs.delete(copy);
    const chosen = runsToTake(look, {
      host,
      held,
      load,
      mostRuns,
      taking: this.#taking.size,
      seen: new Map([...this.#seen].map(([copy, { looks }]) => [copy, looks])),
      avoided: new Set([...this.#taking, ...this.#avoidedMs.keys()]),
    });
    if (this.#takes) for (const run of chosen) void this.#take(run);
    if (nowMs - this.#syncMs >= SYNC_MS) void this.sync();
  }

  /**
   * Called once a second as well, whether the database answers or not. Where it answers others, and not this host, they have its runs by now or will: islands that are still here
   * would wait for merges that nobody can commit.
   */
  async stepDown(): Promise<void> {
    const { held, peers, whyNotReady } = this.#cluster;
    if (whyNotReady === null) this.#alone.look(false, performance.now());
    if (this.#isAsking || whyNotReady === null || held.size === 0) return;
    this.#isAsking = true;
    const ready = await Promise.all(peers.map(isReady)).finally(() => {
      this.#isAsking = false;
    });
    if (!this.#alone.look(ready.includes(true), performance.now()) || this.#cluster.whyNotReady === null) return;
    for (const [name, { hosting, given }] of [...held]) {
      if (hosting.stage === 'over') continue;
      this.#cluster.forget(name);
      // What is left of it here is to end first.
      this.#avoid(given.copy, ENDS_MS);
      const what = `The run ${name} is left to other hosts: ${whyNotReady} here, and it does there.`;
      this.#here.lose(name, new HelioError('HELIO-3006', what, 'Look at the way from this host to its database.'));
    }
  }

  /** Tells the database what has changed. Where it takes nothing, that is said once, and tried again. */
  sync(): Promise<void> {
    this.#syncing ??= this.#sync().finally(() => {
      this.#syncing = undefined;
      this.#syncMs = performance.now();
    });
    return this.#syncing;
  }

  /**
   * A run has failed here.
   *
   * @returns whether it is the others' now: it failed for what is wrong with this host, and one of them has room; or only a newer host can go on with it, or one that has its tensors
   */
  failed(name: string, error: HelioError): boolean {
    const { held, peers, options, misfits } = this.#cluster;
    const run = held.get(name);
    const isOfHost = isRoomElsewhere(peers) && OF_THE_HOST.has(error.code);
    const isOfStore = misfits.isApart && error.code === 'HELIO-3001';
    if (run === undefined || !(isOfHost || isOfStore || isOfNewer(error))) return false;
    this.#avoid(run.given.copy, avoidMs(error));
    this.#cluster.forget(name);
    options.say(`${name} is left to another host: ${error.what}`);
    run.free().catch((why: unknown) => options.say(`${name} is left to its lease: ${String(why)}`));
    return true;
  }

  async #sync(): Promise<void> {
    const withLines = performance.now() - this.#lineMs >= LINE_MS;
    if (withLines) this.#lineMs = performance.now();
    let why: unknown;
    for (const held of [...this.#cluster.held.values()]) {
      const line = withLines || held.hasNews ? await this.#here.line(held.name).catch(() => undefined) : undefined;
      // What is wrong with one is no reason to say nothing of the others.
      await held.sync(line).catch((error: unknown) => {
        why ??= error;
      });
    }
    if (why !== undefined && !this.#isFailing)
      this.#cluster.options.say(`What other hosts need to go on is not up to date: ${String(why)}`);
    this.#isFailing = why !== undefined;
  }

  async #take(run: SharedRun): Promise<void> {
    const { options } = this.#cluster;
    this.#taking.add(run.copy);
    try {
      // Its host ended while it began: whoever submitted it was told so.
      if (run.hosting.stage === 'preparing') return await this.#cluster.drop(run);
      const held = await this.#cluster.take(run);
      if (held === undefined) return;
      const { status } = readJson<Summary>(path.join(held.folder, 'summary.json')) ?? {};
      if (status === 'finished') return held.enter({ stage: 'over' });
      const nowMs = performance.now();
      const sinceMs = this.#seen.get(run.copy)?.sinceMs ?? nowMs;
      if (await this.#here.begin(held))
        options.say(
          `${run.name} had no host any more: it is here now, ${((performance.now() - sinceMs) / 1000).toFixed(1)} s later`,
        );
    } catch (error) {
      this.#avoid(run.copy, avoidMs(error));
      options.say(`${run.name} does not go on here: ${error instanceof HelioError ? error.message : String(error)}`);
    } finally {
      this.#taking.delete(run.copy);
    }
  }

  #avoid(copy: string, forMs: number): void {
    this.#avoidedMs.set(copy, performance.now() + forMs);
  }

  #lose({ name, copy, host }: SharedRun, { peers }: Look): void {
    const by = peers.find((peer) => peer.host === host)?.name ?? 'another host';
    this.#cluster.forget(name);
    // What is left of it here is to end first.
    this.#avoid(copy, ENDS_MS);
    this.#here.lose(
      name,
      new HelioError(
        'HELIO-3005',
        `The run ${name} was taken over by ${by}: this host was not heard of for a while.`,
        'It goes on there, and its islands find it. Nothing that this host decided since is committed.',
      ),
    );
  }
}

const isFull = (runs: string): HelioError =>
  new HelioError(
    'HELIO-3002',
    `No space left on the disk of ${runs}.`,
    'Free some: until then this host takes no runs.',
  );

const isOfNewer = (error: unknown): boolean => error instanceof HelioError && error.code === 'HELIO-3007';

const avoidMs = (error: unknown): number => (isOfNewer(error) ? AVOID_NEWER_MS : AVOID_MS);
