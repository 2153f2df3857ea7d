import type { Run, RunLine, Streamed } from '../../../src/report/api/runs.ts';
import { queryOf } from './api.ts';
import { saved } from './saved.ts';

/** The host says something every four seconds at least. After this long without a word the page no longer calls itself live. */
const STALE_AFTER_MS = 7_000;
/** A connection that says nothing for so long is dead, though nobody has closed it. */
const DEAD_AFTER_MS = 20_000;
const RETRY_MS = [500, 1_000, 2_000, 4_000, 8_000];

/**
 * What the host tells by itself, at most once a second. The connection comes back without help, also after the host was started anew; `returns` counts how often, so
 * that pages ask again for what they missed.
 */
class Live {
  runs = $state.raw<readonly RunLine[]>();
  run = $state.raw<Run>();
  connected = $state(false);
  /** The host answers, and tells nothing: nobody is signed in, or there is no such run. The page itself says which. */
  refused = $state(false);
  returns = $state(0);
  heardMs = $state(0);
  nowMs = $state(Date.now());
  readonly silentS = $derived(Math.max(0, Math.round((this.nowMs - this.heardMs) / 1_000)));
  readonly state = $derived.by(() => {
    if (saved !== undefined) return 'saved';
    if (this.refused) return 'refused';
    if (!this.connected) return this.heardMs === 0 && this.#tries === 0 ? 'connecting' : 'reconnecting';
    if (this.heardMs === 0) return 'connecting';
    return this.nowMs - this.heardMs > STALE_AFTER_MS ? 'stale' : 'live';
  });

  #tries = $state(0);
  #source: EventSource | undefined;
  #retry: ReturnType<typeof setTimeout> | undefined;
  #run: string | null = null;
  #openedMs = 0;

  /** Keeps the page's time, by which it knows how old its figures are. @returns what ends it */
  start(): () => void {
    const clock = setInterval(() => {
      this.nowMs = Date.now();
      if (this.connected && this.nowMs - Math.max(this.heardMs, this.#openedMs) > DEAD_AFTER_MS) this.#lost();
    }, 1_000);
    return () => {
      clearInterval(clock);
      clearTimeout(this.#retry);
      this.#source?.close();
    };
  }

  /** Listens to one run, or with null to the list of all. */
  watch(run: string | null): void {
    if (saved !== undefined) return;
    this.#run = run;
    this.run = undefined;
    this.runs = undefined;
    this.#open();
  }

  #open(): void {
    clearTimeout(this.#retry);
    this.#source?.close();
    const source = new EventSource(`/v1/events${queryOf({ run: this.#run })}`);
    this.#source = source;
    source.onopen = () => {
      if (this.#tries > 0) this.returns++;
      this.#tries = 0;
      this.connected = true;
      this.refused = false;
      this.#openedMs = Date.now();
    };
    source.onmessage = ({ data }) => this.#hear(JSON.parse(data) as Streamed);
    source.addEventListener('beat', () => this.#heard());
    source.onerror = () => {
      // A browser closes a stream that was answered with an error, and would try again where nobody answers.
      this.refused = source.readyState === EventSource.CLOSED;
      if (this.refused) [this.run, this.runs] = [undefined, undefined];
      this.#lost();
    };
  }

  #lost(): void {
    this.connected = false;
    this.#source?.close();
    this.#retry = setTimeout(() => this.#open(), RETRY_MS[Math.min(this.#tries++, RETRY_MS.length - 1)]!);
  }

  #heard(): void {
    this.heardMs = Date.now();
    this.nowMs = this.heardMs;
  }

  #hear(message: Streamed): void {
    this.#heard();
    if (message.kind === 'runs') this.runs = message.runs;
    else this.run = message.run;
  }
}

export const live = new Live();
