import path from 'node:path';
import { z } from 'zod';
import { orUndefined } from '../../util/attempt.ts';
import { backoffMs } from '../../util/backoff.ts';
import { HelioError } from '../../util/errors.ts';
import { bytesOf, writeFileAtomic } from '../../util/files.ts';
import { readRebuildable, withoutRepeats } from '../../util/json-file.ts';
import { withoutSecrets } from '../../util/secret-text.ts';
import { MAX_RESPONSE_BYTES, NoAnswer } from './fetch-json.ts';
import { FailureNote } from './source-failures.ts';

export interface SourceDeps {
  readonly nowMs: () => number;
  /** Uniform in 0 to 1, for retry jitter. */
  readonly random: () => number;
  /** Folder for cached responses. Without it, nothing is cached on disk. */
  readonly cacheFolder?: string;
  readonly env: Readonly<Record<string, string | undefined>>;
  readonly say: (sentence: string) => void;
  readonly timeoutMs?: number;
  /** Called with the uncompressed size of each response. */
  readonly onBytes?: (bytes: number) => void;
}

const cachedSchema = z.object({
  fromMs: z.number(),
  toMs: z.number(),
  fetchedMs: z.number(),
  answer: z.unknown(),
});
type Cached = z.output<typeof cachedSchema>;

const feedFileSchema = z.object({
  /** Identifies the cached request, so that a response for another grid zone is never used. */
  about: z.string(),
  kept: cachedSchema.optional(),
  /** A Retry-After deadline, persisted so that it survives a restart. */
  peace: z.object({ untilMs: z.number(), what: z.string().max(1_000), remedy: z.string().max(1_000) }).optional(),
});

export interface FeedValue<T> {
  readonly value: T;
  readonly fetchedMs: number;
  /** Why the value could not be refreshed. */
  readonly stale?: string;
}

interface FeedOptions<T> {
  readonly name: string;
  /** Cache key: URL and zone, without credentials. */
  readonly about: string;
  /** Longest time range per request. Omit if the response does not depend on the range. */
  readonly mostMs?: number;
  /** For a live rate: a response is fresh only until the clock reaches the next multiple of this time. */
  readonly stepMs?: number;
  ask(fromMs: number, toMs: number): Promise<unknown>;
  /** @throws HelioError if the response has an unexpected format */
  parse(answer: unknown): T;
}

const FRESH_MS = 15 * 60_000;
/** Maximum age of a cached response that is used while the service fails. */
export const STALE_MS = 6 * 3_600_000;
const MIN_BACKOFF_MS = 30_000;
const MAX_BACKOFF_MS = 3_600_000;
const SKEW_MS = 60_000;

/** A web service behind a disk cache, with exponential backoff on failure. */
export class Feed<T> {
  readonly #options: FeedOptions<T>;
  readonly #deps: SourceDeps;
  readonly #sayOnce: SourceDeps['say'];
  readonly #note: FailureNote | undefined;
  #cached: Cached | undefined;
  #failures = 0;
  #retryAtMs = 0;
  #error: HelioError | undefined;
  /** Serializes requests, so that a concurrent caller usually hits the cache. */
  #queue: Promise<unknown> = Promise.resolve();

  constructor(options: FeedOptions<T>, deps: SourceDeps) {
    this.#options = options;
    this.#deps = deps;
    this.#sayOnce = withoutRepeats(deps.say);
    this.#note = deps.cacheFolder === undefined ? undefined : new FailureNote(deps.cacheFolder, options.name);
    this.#load();
  }

  /** @throws HelioError if the request fails and there is no cached response from the last six hours */
  get(fromMs: number, toMs: number): Promise<FeedValue<T>> {
    const { mostMs } = this.#options;
    const untilMs = mostMs === undefined ? toMs : Math.min(toMs, fromMs + mostMs);
    const mine = this.#queue.then(() => this.#get(fromMs, untilMs));
    this.#queue = mine.catch(() => {});
    return mine;
  }

  async #get(fromMs: number, toMs: number): Promise<FeedValue<T>> {
    const nowMs = this.#deps.nowMs();
    // A home's page, provider and island share the cache, so one request usually serves them all.
    if (this.#options.stepMs !== undefined && !this.#isFresh(nowMs)) this.#load();
    // A timestamp in the future means that the clock was set back. Fetch again.
    if (this.#cached !== undefined && this.#cached.fetchedMs > nowMs + SKEW_MS) this.#cached = undefined;
    const kept = this.#cached;
    const { mostMs } = this.#options;
    const isFresh = kept !== undefined && this.#isFresh(nowMs);
    if (isFresh && (mostMs === undefined || (kept.fromMs <= fromMs && kept.toMs >= toMs)))
      return { value: this.#options.parse(kept.answer), fetchedMs: kept.fetchedMs };
    // Fetch the union of both ranges, so that alternating callers do not evict each other's data.
    if (isFresh && Math.max(toMs, kept.toMs) - Math.min(fromMs, kept.fromMs) <= mostMs!)
      [fromMs, toMs] = [Math.min(fromMs, kept.fromMs), Math.max(toMs, kept.toMs)];
    if (nowMs < this.#retryAtMs && this.#retryAtMs - nowMs <= 24 * MAX_BACKOFF_MS) return this.#staleOrThrow(nowMs);
    try {
      const answer = await this.#options.ask(fromMs, toMs);
      this.#deps.onBytes?.(JSON.stringify(answer).length);
      const value = this.#options.parse(answer);
      this.#failures = 0;
      this.#note?.clear();
      this.#cached = { fromMs, toMs, fetchedMs: nowMs, answer };
      this.#save({});
      return { value, fetchedMs: nowMs };
    } catch (error) {
      if (!(error instanceof HelioError)) throw error;
      const wait = backoffMs(this.#failures, MIN_BACKOFF_MS, MAX_BACKOFF_MS);
      const asked = error instanceof NoAnswer ? (error.retryAfterMs ?? 0) : 0;
      this.#retryAtMs = nowMs + Math.max(asked, wait * (0.5 + this.#deps.random()));
      // The error may quote the zone, and a token may have been typed there.
      const what = withoutSecrets(error.what);
      this.#error = what === error.what ? error : new HelioError(error.code, what, error.remedy);
      if (this.#failures++ === 0) this.#deps.say(this.#error.message);
      if (asked > 0) this.#save({ peace: { untilMs: this.#retryAtMs, what, remedy: error.remedy } });
      return this.#staleOrThrow(nowMs);
    }
  }

  #isFresh(nowMs: number): boolean {
    const [kept, { stepMs }] = [this.#cached, this.#options];
    if (kept === undefined) return false;
    if (stepMs === undefined) return nowMs - kept.fetchedMs < FRESH_MS;
    return Math.floor(nowMs / stepMs) <= Math.floor(kept.fetchedMs / stepMs);
  }

  #staleOrThrow(nowMs: number): FeedValue<T> {
    this.#note?.write(this.#error!, nowMs);
    const kept = this.#cached;
    if (kept === undefined || nowMs - kept.fetchedMs > STALE_MS) throw this.#error!;
    const minutes = Math.round((nowMs - kept.fetchedMs) / 60_000);
    return {
      value: this.#options.parse(kept.answer),
      fetchedMs: kept.fetchedMs,
      stale: `a newer answer (this one is ${minutes} min old): ${this.#error!.what}`,
    };
  }

  get #file(): string | undefined {
    const { cacheFolder } = this.#deps;
    return cacheFolder === undefined ? undefined : path.join(cacheFolder, `${this.#options.name}.json`);
  }

  #load(): void {
    const file = this.#file;
    if (file === undefined || (orUndefined(() => bytesOf(file)) ?? 0) > 2 * MAX_RESPONSE_BYTES) return;
    const cached = readRebuildable(file, feedFileSchema, this.#sayOnce, 'Its data are fetched again.');
    if (cached === undefined) return;
    const { about, kept, peace } = cached;
    try {
      if (about !== this.#options.about) return;
      if (peace !== undefined) {
        this.#error = new NoAnswer('HELIO-6201', peace.what, peace.remedy);
        this.#retryAtMs = Math.max(this.#retryAtMs, peace.untilMs);
      }
      if (kept !== undefined) this.#options.parse(kept.answer);
      if (kept !== undefined && kept.fetchedMs >= (this.#cached?.fetchedMs ?? kept.fetchedMs)) this.#cached = kept;
    } catch {
      this.#sayOnce(`${file} is damaged: its response has the wrong form. Its data are fetched again.`);
    }
  }

  #save({ peace }: Pick<z.output<typeof feedFileSchema>, 'peace'>): void {
    const file = this.#file;
    if (file === undefined) return;
    try {
      writeFileAtomic(file, JSON.stringify({ about: this.#options.about, kept: this.#cached, peace }));
    } catch (error) {
      this.#deps.say(`The response of ${this.#options.name} could not be cached: ${(error as Error).message}`);
    }
  }
}
