import { randomBytes } from 'node:crypto';
import type { CodeBegun, JoinCodeServer } from '../join-code-routes.ts';
import { type Guess, GuessLimiter, isLocal } from './guess-limiter.ts';
import { type HostSecrets, hostBegins, hostFinishes, registerCode } from './opaque-messages.ts';
import { seal } from './sealed.ts';

/** The result of an attempt with a code, for the host's log. */
export interface CodeTried {
  readonly outcome: 'right' | 'wrong' | 'turned away';
  readonly address: string;
  /** The ID of the issued invitation, for revoking it; null if none was issued. */
  readonly invitation: string | null;
  /** Wrong codes and rejected attempts from all addresses since the code was created. */
  readonly wrong: number;
  readonly turnedAway: number;
}

export interface OpaqueServerOptions {
  readonly code: string;
  /** Creates an individual invitation for a client that knows the code. */
  readonly invite: () => Promise<{ readonly id: string; readonly link: string }>;
  readonly nowMs: () => number;
  readonly onTried: (tried: CodeTried) => void;
}

/** An exchange that takes longer counts as a wrong guess. */
const ATTEMPT_MS = 30_000;
/** Maximum concurrent key exchanges. The rate limit on guesses normally keeps the number lower. */
const MAX_ATTEMPTS = 256;
/** Rejected attempts are logged at most this often. */
const LOG_EVERY_MS = 60_000;

interface Attempt {
  readonly state: string;
  readonly guess: Guess;
  readonly address: string;
  readonly timer: NodeJS.Timeout;
}

export class OpaqueServer implements JoinCodeServer {
  readonly #options: OpaqueServerOptions;
  readonly #secrets: HostSecrets;
  readonly #guessLimiter = new GuessLimiter();
  readonly #attempts = new Map<string, Attempt>();
  #wrong = 0;
  #turnedAway = 0;
  #loggedMs = Number.NEGATIVE_INFINITY;

  private constructor(options: OpaqueServerOptions, secrets: HostSecrets) {
    this.#options = options;
    this.#secrets = secrets;
  }

  static async open(options: OpaqueServerOptions): Promise<OpaqueServer> {
    return new OpaqueServer(options, await registerCode(options.code));
  }

  begin(address: string, request: string): CodeBegun {
    if (!isLocal(address)) return this.#turnAway(address, { kind: 'elsewhere' });
    if (this.#attempts.size >= MAX_ATTEMPTS)
      return this.#turnAway(address, { kind: 'later', afterS: ATTEMPT_MS / 1_000 });
    const guess = this.#guessLimiter.take(address, this.#options.nowMs());
    if ('afterS' in guess) return this.#turnAway(address, { kind: 'later', ...guess });
    // Count the attempt against the rate limit now, because the response lets the client test one join code.
    const begun = hostBegins(this.#secrets, request);
    if (begun === undefined) {
      this.#wrongFrom(address);
      return { kind: 'malformed' };
    }
    const attempt = randomBytes(18).toString('base64url');
    const timer = setTimeout(() => {
      if (this.#attempts.delete(attempt)) this.#wrongFrom(address);
    }, ATTEMPT_MS).unref();
    this.#attempts.set(attempt, { state: begun.state, guess, address, timer });
    return { kind: 'begun', attempt, response: begun.response };
  }

  async finish(attempt: string, request: string): Promise<string | undefined> {
    const begun = this.#attempts.get(attempt);
    if (begun === undefined) return undefined;
    const { state, guess, address, timer } = begun;
    // Each attempt can be finished only once.
    this.#attempts.delete(attempt);
    clearTimeout(timer);
    const sessionKey = hostFinishes(state, request);
    if (sessionKey === undefined) {
      this.#wrongFrom(address);
      return undefined;
    }
    this.#guessLimiter.giveBack(guess);
    const { id, link } = await this.#options.invite();
    this.#report('right', address, id);
    return seal(link, sessionKey, attempt);
  }

  #turnAway(address: string, answer: CodeBegun): CodeBegun {
    this.#turnedAway++;
    const nowMs = this.#options.nowMs();
    if (nowMs - this.#loggedMs >= LOG_EVERY_MS) {
      this.#loggedMs = nowMs;
      this.#report('turned away', address);
    }
    return answer;
  }

  #wrongFrom(address: string): void {
    this.#wrong++;
    this.#report('wrong', address);
  }

  #report(outcome: CodeTried['outcome'], address: string, invitation: string | null = null): void {
    this.#options.onTried({ outcome, address, invitation, wrong: this.#wrong, turnedAway: this.#turnedAway });
  }
}
