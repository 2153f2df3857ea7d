import { type DataOffer, MAX_INDEX_BYTES, type Part, type ShardIndex, shardIndexSchema } from '../protocol/delivery.ts';
import { HelioError } from '../util/errors.ts';

/** What an island needs of its surroundings to have data delivered: the standard `fetch` or the like, and a place to keep pieces. */
export interface DataSurroundings {
  /**
   * One GET of a path at the coordinator, as `fetch` does it. It rejects when the coordinator cannot be reached.
   *
   * @param path begins with a slash
   */
  get(path: string, headers: Readonly<Record<string, string>>): Promise<Response>;
  readonly store: PieceStore;
  /** Tells the island's owner. */
  say(sentence: string): void;
  /** How long a host that does not answer is asked again. */
  readonly patienceMs: number;
}

/**
 * Pieces that are kept from one process to the next, within a bound of the store's own: least recently read out first. Whatever it gives is checked
 * again. It may lose pieces at any time, and a `put` that finds no room does nothing.
 */
export interface PieceStore {
  get(hash: string): Promise<Uint8Array | undefined>;
  put(hash: string, packed: Uint8Array): Promise<void>;
}

/** A token may be an earlier host's: the island is told another as soon as it has connected. */
const DENIED_MS = 60_000;
const FIRST_WAIT_MS = 250;
const LONGEST_WAIT_MS = 15_000;
/** A host that says when to come again is not asked later than this. */
const MAX_RETRY_AFTER_S = 60;

/** One island's questions for its data. A broken answer goes on from where it broke, and a host that is away is asked again. */
export class DataPort {
  #offer: DataOffer & { readonly kind: 'delivered' };
  readonly #around: DataSurroundings;
  /** What its owner was told last. */
  #said = '';

  constructor(offer: DataOffer & { readonly kind: 'delivered' }, around: DataSurroundings) {
    this.#offer = offer;
    this.#around = around;
  }

  /** The coordinator said anew where data are: another host may go on with the run. */
  renew(offer: DataOffer): void {
    if (offer.kind === 'delivered') this.#offer = offer;
  }

  kept(hash: string): Promise<Uint8Array | undefined> {
    return this.#around.store.get(hash);
  }

  keep(hash: string, packed: Uint8Array): Promise<void> {
    return this.#around.store.put(hash, packed);
  }

  /** @throws HelioError HELIO-4009 when it makes no sense */
  async index(part: Part): Promise<ShardIndex> {
    const text = new TextDecoder().decode(await this.ask(part, MAX_INDEX_BYTES));
    let json: unknown;
    try {
      json = JSON.parse(text);
    } catch {
      json = undefined;
    }
    const { data, error } = shardIndexSchema.safeParse(json);
    if (data !== undefined) return data;
    const [issue] = error.issues;
    throw new HelioError(
      'HELIO-4009',
      `What the host says of its ${part} data makes no sense: ${issue!.path.join('.')}: ${issue!.message}.`,
      'Install the version of Heliotrope that the host has.',
    );
  }

  /**
   * @param what below the offer's path
   * @throws HelioError HELIO-4009 when the host will not or cannot give it, HELIO-4002 when it stays away
   */
  async ask(what: string, mostBytes: number): Promise<Uint8Array> {
    const answer = new Answer(mostBytes);
    let [waitMs, sinceMs] = [FIRST_WAIT_MS, performance.now()];
    let deniedMs: number | undefined;
    for (;;) {
      const before = answer.length;
      const outcome = await this.#once(what, answer);
      if (outcome === 'whole') return answer.bytes;
      if (answer.length > before || outcome.isAnswer) sinceMs = performance.now();
      if (answer.length > before || outcome.isAnswer) waitMs = FIRST_WAIT_MS;
      if (outcome.isAnswer && outcome.why !== this.#said) this.#around.say(`waiting for data: ${outcome.why}`);
      this.#said = outcome.why;
      deniedMs = outcome.isDenied ? (deniedMs ?? performance.now()) : undefined;
      if (deniedMs !== undefined && performance.now() - deniedMs > DENIED_MS) throw refused(outcome.why);
      if (performance.now() - sinceMs > this.#around.patienceMs)
        throw new HelioError(
          'HELIO-4002',
          `The host no longer answers when it is asked for data: ${outcome.why}.`,
          'Check that the run is still hosted there, and join again: what has come is kept.',
        );
      const askedMs = 1000 * Math.min(MAX_RETRY_AFTER_S, outcome.afterS);
      await new Promise((resolve) => setTimeout(resolve, Math.max(askedMs, waitMs * (0.5 + 0.5 * Math.random()))));
      waitMs = Math.min(LONGEST_WAIT_MS, 2 * waitMs);
    }
  }

  async #once(what: string, answer: Answer): Promise<'whole' | Again> {
    const { path, token } = this.#offer;
    try {
      const response = await this.#around.get(`${path}/${what}`, {
        authorization: `Bearer ${token}`,
        ...answer.goesOn,
      });
      if (response.ok) {
        await answer.take(response);
        return 'whole';
      }
      const why = await problemOf(response);
      const afterS = Number.parseInt(response.headers.get('retry-after') ?? '0', 10) || 0;
      if (response.status === 416) answer.forget();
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

interface Again {
  readonly why: string;
  readonly afterS: number;
  /** The host itself asks for patience: it is there. */
  readonly isAnswer: boolean;
  /** It does not know this token. */
  readonly isDenied: boolean;
}

/** What has come of an answer, over as many connections as it takes. */
class Answer {
  readonly #most: number;
  #pieces: Uint8Array[] = [];
  #tag: string | null = null;
  length = 0;

  constructor(most: number) {
    this.#most = most;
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

  /** RFC 9110, 13.1.5: the rest, if it is still the same; otherwise all. */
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
      if (this.length + piece.length > this.#most)
        throw new HelioError(
          'HELIO-4009',
          `The host sends more than the ${this.#most} bytes that a part of its data may have.`,
          'Install the version of Heliotrope that the host has.',
        );
      this.#pieces.push(piece);
      this.length += piece.length;
    }
    if (whole !== null && this.length < whole) throw new Error(`the answer was cut off after ${this.length} bytes`);
  }
}

const refused = (why: string): HelioError =>
  new HelioError(
    'HELIO-4009',
    `The host gives this island no data: ${why}`,
    'Ask the host, or join with files of your own: --data ./my-texts.',
  );

/** The host's own sentence, short and without what would move a cursor. */
async function problemOf(response: Response): Promise<string> {
  const part = new Answer(2_000);
  await part.take(response).catch(() => {});
  const text = new TextDecoder().decode(part.bytes);
  let said: unknown;
  try {
    said = (JSON.parse(text) as { readonly error?: unknown } | null)?.error;
  } catch {
    said = undefined;
  }
  return typeof said === 'string' ? said.replace(/\p{C}/gu, '?').slice(0, 500) : `HTTP ${response.status}`;
}

const causeOf = (error: unknown): string =>
  error instanceof Error ? (error.cause instanceof Error ? error.cause.message : error.message) : String(error);
