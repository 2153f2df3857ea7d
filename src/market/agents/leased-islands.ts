import { existsSync } from 'node:fs';
import path from 'node:path';
import { keptIdentity } from '../../config/identity-file.ts';
import type { SignedReceipt } from '../../coordinator/store/receipts.ts';
import { islandText } from '../commands.ts';
import type { LeaseView } from '../server/schema.ts';
import type { MarketClient } from './market-client.ts';
import { NewReceipts } from './new-receipts.ts';

/** An island that was started for a lease, in a process of its own. */
export interface StartedIsland {
  /** Resolves when it trains for the first time; never where it does not get that far. */
  readonly trains: Promise<void>;
  /** Its exit status; null: it was killed. */
  readonly ended: Promise<number | null>;
  /** Whether its owner's policy pauses it now. */
  isPaused?(): boolean;
  stop(): void;
}

export interface IslandPlace {
  readonly name: string;
  /** For its key, checkpoints and receipts. */
  readonly folder: string;
  /** A link of the tenant's: it is as foreign as any other. */
  readonly invitation: string;
}
export type StartIsland = (place: IslandPlace) => StartedIsland;

/** Receipts of one message: with more it would be longer than what strangers may send. */
export const MOST_RECEIPTS = 50;
/** How often work is handed in while there is more to come: each time makes a payment. */
const PAYMENT_MS = 60_000;
/** Starts of an island that never lasts. */
const MOST_STARTS = 20;

/** One island of a lease: it has a key of its own, is started again when it crashes, and its receipts are handed in as they come. */
export class LeasedIsland {
  readonly #lease: LeaseView;
  readonly #place: IslandPlace;
  readonly #client: MarketClient;
  readonly #startIsland: StartIsland;
  readonly #receipts: NewReceipts;
  #started: StartedIsland | undefined;
  /** Receipts that the market has not taken yet. */
  #waiting: readonly SignedReceipt[] = [];
  #starts = 0;
  #paidMs = Number.NEGATIVE_INFINITY;
  #isNamed = false;
  /** It hands in again what is from before a restart: most of that is known. */
  #isBehind = false;
  /** Its run is over for it. */
  #isDone = false;
  #isTraining = false;
  /** The process that has begun to train, while it runs. */
  #working: StartedIsland | undefined;
  /** Time without training that the market has not been told of, counted up to `#countedMs`. */
  #idleMs = 0;
  #countedMs = performance.now();

  constructor(lease: LeaseView, place: IslandPlace, client: MarketClient, startIsland: StartIsland) {
    this.#lease = lease;
    this.#place = place;
    this.#client = client;
    this.#startIsland = startIsland;
    this.#receipts = new NewReceipts(place.folder);
  }

  /** Whether it was started so often that another time would not help. */
  get isHopeless(): boolean {
    return this.#started === undefined && this.#starts >= MOST_STARTS;
  }

  /** Starts it where it does not run. */
  run(): void {
    if (this.#started !== undefined || this.#isDone || this.isHopeless) return;
    this.#starts++;
    const started = this.#startIsland(this.#place);
    this.#started = started;
    void started.trains.then(() => {
      this.#countIdle();
      this.#isTraining = true;
      if (this.#started === started) this.#working = started;
    });
    void started.ended.then((status) => {
      this.#countIdle();
      if (status === 0) this.#isDone = true;
      this.#started = this.#working = undefined;
    });
  }

  /** Attributes the time since the last call to the island's present state. */
  #countIdle(): void {
    const nowMs = performance.now();
    if (this.#working === undefined || this.#working.isPaused?.()) this.#idleMs += nowMs - this.#countedMs;
    this.#countedMs = nowMs;
  }

  /**
   * Tells the market that it is there, and hands in what it was given for its work.
   *
   * @returns whether there was anything @throws HelioError what the market refuses for; receipts are handed in again where it did not answer
   */
  async report(): Promise<boolean> {
    const { id: lease, provider } = this.#lease;
    this.#countIdle();
    if (!this.#isNamed && (await this.#wasNamed())) {
      this.#isNamed = true;
      this.#isBehind = true;
    }
    if (!this.#isNamed && !this.#isTraining) return false;
    if (!this.#isNamed) {
      const identity = await keptIdentity(this.#keyFile);
      const island = { key: identity.publicKey, signature: await identity.sign(islandText(lease, provider)) };
      await this.#client.send({ kind: 'islands', lease, islands: [island] });
      this.#isNamed = true;
    }
    const isEarly = this.#started !== undefined && performance.now() - this.#paidMs < PAYMENT_MS;
    if (this.#waiting.length === 0 && !isEarly) this.#waiting = this.#receipts.next(MOST_RECEIPTS);
    if (this.#waiting.length === 0) return false;
    const idleMs = this.#idleMs;
    await this.#client.send({ kind: 'work', lease, receipts: [...this.#waiting], idleS: Math.round(idleMs) / 1000 });
    this.#idleMs -= idleMs;
    // What did not fit in comes at once, and so does the first work after a restart.
    if (this.#waiting.length < MOST_RECEIPTS) {
      if (!this.#isBehind) this.#paidMs = performance.now();
      this.#isBehind = false;
    }
    this.#waiting = [];
    return true;
  }

  get #keyFile(): string {
    return path.join(this.#place.folder, 'island.key');
  }

  /** Whether the market knows it from before its provider's process ended: what it was given until then is still to be handed in. */
  async #wasNamed(): Promise<boolean> {
    const { keys } = this.#lease;
    if (keys.length === 0 || !existsSync(this.#keyFile)) return false;
    return keys.includes((await keptIdentity(this.#keyFile)).publicKey);
  }

  /** Resolves when its process has ended. */
  async stop(): Promise<void> {
    const started = this.#started;
    if (started === undefined) return;
    started.stop();
    await started.ended;
    // One that is stopped has ended in good order, and may go on.
    this.#isDone = false;
  }
}
