import { z } from 'zod';
import {
  type DataOffer,
  type DataSplit,
  MAX_INDEX_BYTES,
  type ShardIndex,
  type StreamIndex,
  shardIndexSchema,
  streamIndexSchema,
} from '../../exchange/protocol/delivery.ts';
import { backoffMs, withJitter } from '../../util/backoff.ts';
import { HelioError } from '../../util/errors.ts';

/** Platform services needed to download training data: a `fetch`-like function and a piece cache. */
export interface DataPlatform {
  /** Sends a GET request to the coordinator; `path` starts with a slash. Rejects on network errors. */
  get(path: string, headers: Readonly<Record<string, string>>): Promise<Response>;
  readonly store: PieceStore;
  say(sentence: string): void;
  /** How long to keep retrying an unreachable host. */
  readonly patienceMs: number;
}

/**
 * Persistent, size-limited LRU cache of data pieces. Callers verify what they read. The cache may drop pieces at any
 * time, and `put` does nothing when there is no space.
 */
export interface PieceStore {
  /** The size limit, if known. */
  readonly maxBytes?: number;
  get(hash: string): Promise<Uint8Array | undefined>;
  put(hash: string, packed: Uint8Array): Promise<void>;
}

/** How long to retry after HTTP 401. After a failover, the island gets a new token once it has reconnected. */
const UNAUTHORIZED_TIMEOUT_MS = 60_000;
const FIRST_WAIT_MS = 250;
const MAX_WAIT_MS = 15_000;
const MAX_RETRY_AFTER_S = 60;

/** HTTP client for an island's training data. It resumes interrupted downloads and retries with backoff. */
export class DataPort {
  #offer: DataOffer & { readonly kind: 'delivered' };
  readonly #platform: DataPlatform;
  /** The last failure reason, to avoid logging it twice. */
  #lastReason = '';

  constructor(offer: DataOffer & { readonly kind: 'delivered' }, platform: DataPlatform) {
    this.#offer = offer;
    this.#platform = platform;
  }

  /** Updates the data path and token, which change when another host takes over the run. */
  renew(offer: DataOffer): void {
    if (offer.kind === 'delivered') this.#offer = offer;
  }

  kept(hash: string): Promise<Uint8Array | undefined> {
    return this.#platform.store.get(hash);
  }

  keep(hash: string, packed: Uint8Array): Promise<void> {
    return this.#platform.store.put(hash, packed);
  }

  /** @throws HelioError HELIO-4009 if the index is invalid */
  index(part: DataSplit): Promise<ShardIndex> {
    return this.#index(part, shardIndexSchema);
  }

  /** Like `index('training')`, but also accepts streamed text. */
  trainingIndex(): Promise<ShardIndex | StreamIndex> {
    return this.#index('training', z.discriminatedUnion('kind', [...shardIndexSchema.options, streamIndexSchema]));
  }

  async #index<T>(part: DataSplit, schema: z.ZodType<T>): Promise<T> {
    const text = new TextDecoder().decode(await this.ask(part, MAX_INDEX_BYTES));
    let json: unknown;
    try {
      json = JSON.parse(text);
    } catch {
      json = undefined;
    }
    const { data, error } = schema.safeParse(json);
    if (error === undefined) return data;
    const [issue] = error.issues;
    throw new HelioError(
      'HELIO-4009',
      `The host's index of the ${part} data is invalid: ${issue!.path.join('.')}: ${issue!.message}.`,
      'Install the same version of Heliotrope as the host.',
    );
  }

  /**
   * @param what path relative to the data offer's path
   * @throws HelioError HELIO-4009 if the host refuses or fails, HELIO-4002 if it stays unreachable
   */
  async ask(what: string, maxBytes: number): Promise<Uint8Array> {
    const body = new PartialBody(maxBytes);
    let [attempt, sinceMs] = [0, performance.now()];
    let deniedMs: number | undefined;
    for (;;) {
      const before = body.length;
      const outcome = await this.#once(what, body);
      if (outcome === 'whole') return body.bytes;
      if (body.length > before || outcome.isAnswer) [attempt, sinceMs] = [0, performance.now()];
      if (outcome.isAnswer && outcome.why !== this.#lastReason) this.#platform.say(`waiting for data: ${outcome.why}`);
      this.#lastReason = outcome.why;
      deniedMs = outcome.isDenied ? (deniedMs ?? performance.now()) : undefined;
      if (deniedMs !== undefined && performance.now() - deniedMs > UNAUTHORIZED_TIMEOUT_MS) throw refused(outcome.why);
      if (performance.now() - sinceMs > this.#platform.patienceMs)
        throw new HelioError(
          'HELIO-4002',
          `The host no longer responds to data requests: ${outcome.why}.`,
          'Check that the run is still hosted there, then join again. Downloaded data stays cached.',
        );
      const askedMs = 1000 * Math.min(MAX_RETRY_AFTER_S, outcome.afterS);
      const waitMs = withJitter(backoffMs(attempt++, FIRST_WAIT_MS, MAX_WAIT_MS), Math.random());
      await new Promise((resolve) => setTimeout(resolve, Math.max(askedMs, waitMs)));
    }
  }

  async #once(what: string, body: PartialBody): Promise<'whole' | Retry> {
    const { path, token } = this.#offer;
    try {
      const response = await this.#platform.get(`${path}/${what}`, {
        authorization: `Bearer ${token}`,
        ...body.goesOn,
      });
      if (response.ok) {
        await body.take(response);
        return 'whole';
      }
      const why = await problemOf(response);
      const afterS = Number.parseInt(response.headers.get('retry-after') ?? '0', 10) || 0;
      if (response.status === 416) body.forget();
      else if (![401, 408, 429, 500, 502, 503, 504].includes(response.status)) throw refused(why);
      return {
        why,
        afterS: Math.max(0, afterS),
        isAnswer: [429, 503].includes(response.status),
        isDenied: response.status === 401,
      };
    } catch (error) {
      if (error instanceof HelioError) throw error;
      return { why: causeOf(error), afterS: 0, isAnswer: false, isDenied: false };
    }
  }
}

interface Retry {
  readonly why: string;
  readonly afterS: number;
  /** The host is reachable and asked for a retry (HTTP 429 or 503). */
  readonly isAnswer: boolean;
  /** The host rejected the token (HTTP 401). */
  readonly isDenied: boolean;
}

/** A response body, accumulated across resumed requests. */
class PartialBody {
  readonly #maxBytes: number;
  #pieces: Uint8Array[] = [];
  #tag: string | null = null;
  length = 0;

  constructor(limit: number) {
    this.#maxBytes = limit;
  }

  get bytes(): Uint8Array {
    const whole = new Uint8Array(this.length);
    let at = 0;
    for (const piece of this.#pieces) {
      whole.set(piece, at);
      at += piece.length;
    }
    return whole;
  }

  /** Headers that request the remainder if the resource is unchanged, and otherwise all of it (RFC 9110, 13.1.5). */
  get goesOn(): Readonly<Record<string, string>> {
    if (this.length === 0 || this.#tag === null) return {};
    return { range: `bytes=${this.length}-`, 'if-range': this.#tag };
  }

  forget(): void {
    this.#pieces = [];
    this.length = 0;
  }

  async take(response: Response): Promise<void> {
    const goesOn =
      response.status === 206 && response.headers.get('content-range')?.startsWith(`bytes ${this.length}-`);
    if (goesOn !== true) this.forget();
    this.#tag = response.headers.get('etag');
    const promised = response.headers.get('content-length');
    const whole = promised === null ? null : this.length + Number(promised);
    for await (const piece of (response.body ?? []) as AsyncIterable<Uint8Array>) {
      if (this.length + piece.length > this.#maxBytes)
        throw new HelioError(
          'HELIO-4009',
          `The host sent more than the limit of ${this.#maxBytes} bytes for one data request.`,
          'Install the same version of Heliotrope as the host.',
        );
      this.#pieces.push(piece);
      this.length += piece.length;
    }
    if (whole !== null && this.length < whole) throw new Error(`the response was cut off after ${this.length} bytes`);
  }
}

const refused = (why: string): HelioError =>
  new HelioError(
    'HELIO-4009',
    `The host refused this island's data request: ${why}`,
    'Contact the host, or join with your own files: --data ./my-texts.',
  );

/** The host's error message, truncated and stripped of control characters. */
async function problemOf(response: Response): Promise<string> {
  const part = new PartialBody(2_000);
  await part.take(response).catch(() => {});
  const text = new TextDecoder().decode(part.bytes);
  let message: unknown;
  try {
    message = (JSON.parse(text) as { readonly error?: unknown } | null)?.error;
  } catch {
    message = undefined;
  }
  return typeof message === 'string' ? message.replace(/\p{C}/gu, '?').slice(0, 500) : `HTTP ${response.status}`;
}

const causeOf = (error: unknown): string =>
  error instanceof Error ? (error.cause instanceof Error ? error.cause.message : error.message) : String(error);
