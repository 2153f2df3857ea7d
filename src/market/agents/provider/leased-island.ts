import { closeSync, existsSync, openSync, readFileSync, readSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as wait } from 'node:timers/promises';
import { z } from 'zod';
import { loadOrCreateIdentity } from '../../../coordinator/config/identity-file.ts';
import { RECEIPTS_FILE } from '../../../coordinator/report/receipts-file.ts';
import type { SignedReceipt } from '../../../coordinator/store/receipts.ts';
import { SIGNATURE_PATTERN } from '../../../exchange/protocol/identity.ts';
import { receiptSchema } from '../../../exchange/protocol/receipts.ts';
import { orUndefined, tryParseJson } from '../../../util/attempt.ts';
import type { ErrorJson } from '../../../util/errors.ts';
import { islandText } from '../../core/model/commands.ts';
import type { LeaseView } from '../../server/schema.ts';
import { MAX_RECEIPTS_PER_MESSAGE, type MarketClient } from '../market-client.ts';

const lineSchema = receiptSchema.extend({ signature: z.string().regex(SIGNATURE_PATTERN) });
const MAX_READ_BYTES = 4 * 2 ** 20;

/** Tails an island's receipts file, and returns each receipt once. */
export class NewReceipts {
  readonly #file: string;
  #read = 0;

  /** @param folder the island's state folder */
  constructor(folder: string) {
    this.#file = path.join(folder, RECEIPTS_FILE);
  }

  /** Reads up to `maxLines` new lines. Malformed lines, such as those truncated by a crash, are skipped. */
  next(maxLines: number): readonly SignedReceipt[] {
    if (!existsSync(this.#file)) return [];
    // The file was rotated.
    if (statSync(this.#file).size < this.#read) this.#read = 0;
    const text = textFrom(this.#file, this.#read);
    const lines = text
      .slice(0, text.lastIndexOf('\n') + 1)
      .split('\n')
      .slice(0, -1)
      .slice(0, maxLines);
    this.#read += lines.reduce((sum, line) => sum + Buffer.byteLength(line) + 1, 0);
    return lines.flatMap((line) => {
      const { success, data } = lineSchema.safeParse(tryParseJson(line));
      if (!success) return [];
      const { signature, ...receipt } = data;
      return [{ receipt, signature }];
    });
  }
}

function textFrom(file: string, from: number): string {
  const descriptor = openSync(file, 'r');
  try {
    const buffer = Buffer.alloc(Math.min(MAX_READ_BYTES, statSync(file).size - from));
    return buffer.toString('utf8', 0, readSync(descriptor, buffer, 0, buffer.length, from));
  } finally {
    closeSync(descriptor);
  }
}

export interface StartedIsland {
  /** Resolves when the island starts training; stays pending if it never does. */
  readonly trains: Promise<void>;
  /** The exit status; null if the process was killed. */
  readonly ended: Promise<number | null>;
  /** Whether the island cannot train now, which is not billed. */
  isPaused?(): boolean;
  /** The last output of a process that has ended. */
  lastOutput?(): string;
  /** The error with which a process has ended, if it reported one. */
  lastError?(): ErrorJson | undefined;
  /** Asks the island to upload its steps, and then to exit. */
  finish?(): void;
  stop(): void;
}

export interface IslandExit {
  readonly status: number | null;
  readonly output: string;
  /** Whether the island refused the run's base model, which a restart does not change. */
  readonly hasRefusedModel?: boolean;
}

export interface LeasedIslandSpec {
  readonly name: string;
  /** Holds the island's key, checkpoints and receipts. */
  readonly folder: string;
  /** The tenant's invitation link. Untrusted. */
  readonly invitation: string;
}
export type StartIsland = (spec: LeasedIslandSpec) => StartedIsland;
/** Interval between receipt submissions. Each submission creates a payment. */
const PAYMENT_INTERVAL_MS = 60_000;
/** Three times what an 8 B model's adapter and optimizer state need at 20 Mbit/s, and within `LATE_RECEIPTS_S`. */
const LAST_UPLOAD_MS = 600_000;
const MAX_STARTS = 20;
/** Crashes without merged work in between, after which a scheduler had better try another machine or job. */
const MAX_FRUITLESS_STARTS = 3;
/** A process that lasted this long was not in a crash loop. A lease may last for weeks. */
const STEADY_MS = 600_000;
/** An island that was told that its run had ended joins again after this long, if its lease is still active. */
const REJOIN_MS = 120_000;

/** Supervises one island of a lease: restarts it after a crash, and submits its receipts to the market. */
export class LeasedIsland {
  readonly #lease: LeaseView;
  readonly #spec: LeasedIslandSpec;
  readonly #client: MarketClient;
  readonly #startIsland: StartIsland;
  readonly #receipts: NewReceipts;
  #started: StartedIsland | undefined;
  /** Receipts that the market has not accepted yet. */
  #unsent: readonly SignedReceipt[] = [];
  #starts = 0;
  #fruitlessStarts = 0;
  #lastExit: IslandExit | undefined;
  #paidMs = Number.NEGATIVE_INFINITY;
  #isRegistered = false;
  /** True while receipts from before a provider restart are resubmitted. The market already has most of them. */
  #isBehind = false;
  /** When the island exited successfully. Its run is over, or was stopped and may be resumed. */
  #doneMs = Number.NEGATIVE_INFINITY;
  #isTraining = false;
  /** The running process, once it has started training. */
  #working: StartedIsland | undefined;
  /** The island's idle time that is not yet reported to the market, counted up to `#countedMs`. */
  #idleMs = 0;
  #countedMs = performance.now();

  constructor(lease: LeaseView, spec: LeasedIslandSpec, client: MarketClient, startIsland: StartIsland) {
    this.#lease = lease;
    this.#spec = spec;
    this.#client = client;
    this.#startIsland = startIsland;
    this.#receipts = new NewReceipts(spec.folder);
    // The lease has outlasted a restart or a loss of power. The market itself bills no outage that has ended a lease.
    const idleSinceS = Number(orUndefined(() => readFileSync(this.#idleFile, 'utf8')));
    if (lease.standing.state !== 'closed' && idleSinceS > 0)
      this.#idleMs = Math.max(0, 1000 * (client.nowS() - idleSinceS));
  }

  /** Passes the state of a job that has paused on this machine. */
  keepIn(paused: { keep(tenant: string, spec: LeasedIslandSpec): boolean }): boolean {
    return paused.keep(this.#lease.tenant, this.#spec);
  }

  /** Whether the restart limit has been reached, or a restart cannot help. */
  get isHopeless(): boolean {
    return this.#started === undefined && (this.#starts >= MAX_STARTS || this.#lastExit?.hasRefusedModel === true);
  }

  get isRunning(): boolean {
    return this.#started !== undefined;
  }

  get hasCrashed(): boolean {
    return this.#started === undefined && this.#lastExit !== undefined;
  }

  get isCrashLooping(): boolean {
    return this.#started === undefined && this.#fruitlessStarts >= MAX_FRUITLESS_STARTS;
  }

  /** How the process last crashed. */
  get lastCrash(): IslandExit | undefined {
    return this.#lastExit;
  }

  /** Starts the island unless it is running. @param onExit is called when that process has ended */
  run(onExit?: () => void): void {
    const startedMs = performance.now();
    if (this.#started !== undefined || startedMs < this.#doneMs + REJOIN_MS || this.isHopeless) return;
    this.#starts++;
    this.#lastExit = undefined;
    const started = this.#startIsland(this.#spec);
    this.#started = started;
    void started.trains.then(() => {
      this.#countIdle();
      this.#isTraining = true;
      if (this.#started === started) this.#working = started;
    });
    void started.ended.then((status) => {
      this.#countIdle();
      if (status === 0) this.#doneMs = performance.now();
      else {
        const error = started.lastError?.();
        const output = error ? `${error.code} ${error.what} ${error.remedy}` : (started.lastOutput?.() ?? '');
        this.#lastExit = { status, output, hasRefusedModel: error?.subcode === 'model-refused' };
        this.#fruitlessStarts++;
      }
      if (this.#working === started && performance.now() - startedMs >= STEADY_MS)
        this.#starts = this.#fruitlessStarts = 0;
      this.#started = this.#working = undefined;
      onExit?.();
    });
  }

  /** Adds the time since the last call to the idle time, if the island is not training or is paused. */
  #countIdle(): void {
    const nowMs = performance.now();
    if (this.#working === undefined || this.#working.isPaused?.()) this.#idleMs += nowMs - this.#countedMs;
    this.#countedMs = nowMs;
    // A failure, as on a full disk, only leaves a later outage in the bill.
    orUndefined(() => writeFileSync(this.#idleFile, String(this.#client.nowS() - this.#idleMs / 1000)));
  }

  /**
   * Holds the time from which the island has been idle without a report, if it never trains again. The file is beside
   * the island's folder, which may pass to a later lease.
   */
  get #idleFile(): string {
    return `${this.#spec.folder}.idle`;
  }

  /**
   * Registers the island's key with the market and submits new receipts.
   *
   * @returns whether receipts were submitted
   * @throws HelioError if the market rejects them or is unreachable; the next call retries
   */
  async report(): Promise<boolean> {
    const { id: lease, provider } = this.#lease;
    this.#countIdle();
    if (!this.#isRegistered && (await this.#wasRegistered())) {
      this.#isRegistered = true;
      this.#isBehind = true;
    }
    if (!this.#isRegistered && !this.#isTraining) return false;
    if (!this.#isRegistered) {
      const identity = await loadOrCreateIdentity(this.#keyFile);
      const island = { key: identity.publicKey, signature: await identity.sign(islandText(lease, provider)) };
      await this.#client.send({ kind: 'islands', lease, islands: [island] });
      this.#isRegistered = true;
    }
    const isEarly = this.#started !== undefined && performance.now() - this.#paidMs < PAYMENT_INTERVAL_MS;
    if (this.#unsent.length === 0 && !isEarly) this.#unsent = this.#receipts.next(MAX_RECEIPTS_PER_MESSAGE);
    if (this.#unsent.length === 0) return false;
    this.#fruitlessStarts = 0;
    const idleMs = this.#idleMs;
    await this.#client.send({ kind: 'work', lease, receipts: [...this.#unsent], idleS: Math.round(idleMs) / 1000 });
    this.#idleMs -= idleMs;
    this.#countIdle();
    // Start the wait until the next submission, unless the batch was full or was a resubmission after a restart.
    if (this.#unsent.length < MAX_RECEIPTS_PER_MESSAGE) {
      if (!this.#isBehind) this.#paidMs = performance.now();
      this.#isBehind = false;
    }
    this.#unsent = [];
    return true;
  }

  get #keyFile(): string {
    return path.join(this.#spec.folder, 'island.key');
  }

  /** Whether the island was registered before the provider restarted. Its earlier receipts must then be resubmitted. */
  async #wasRegistered(): Promise<boolean> {
    const { keys } = this.#lease;
    if (keys.length === 0 || !existsSync(this.#keyFile)) return false;
    return keys.includes((await loadOrCreateIdentity(this.#keyFile)).publicKey);
  }

  /** Stops the island once it has uploaded its round, which the market pays for also after the lease has closed. */
  async finish(signal: AbortSignal): Promise<void> {
    const started = this.#working;
    if (started?.finish !== undefined && !signal.aborted) {
      started.finish();
      const timeout = wait(LAST_UPLOAD_MS, undefined, { signal, ref: false }).catch(() => {});
      await Promise.race([started.ended, timeout]);
    }
    await this.stop();
  }

  async stop(): Promise<void> {
    const started = this.#started;
    if (started === undefined) return;
    started.stop();
    await started.ended;
    // A stopped island exits with status 0, but may be started again.
    this.#doneMs = Number.NEGATIVE_INFINITY;
  }
}
