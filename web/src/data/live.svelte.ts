import type { Run, RunLine, Streamed } from '../../../src/api/schemas/runs.ts';
import { queryOf } from './api.ts';
import { afterExit, saved } from './saved.ts';

/** The host sends a heartbeat at least every 4 s. After this long without a message, the page is marked stale. */
const STALE_AFTER_MS = 7_000;
/** After this long without a message, the connection is treated as dead even if it is still open. */
const DEAD_AFTER_MS = 20_000;
const RETRY_MS = [500, 1_000, 2_000, 4_000, 8_000];

interface Final {
  readonly run: string;
  readonly answers: Readonly<Record<string, unknown>>;
}

/**
 * Server-sent updates from the host, at most one per second. Reconnects with backoff, also after a host restart.
 * `reconnects` counts reconnections, so that pages can refetch what they missed.
 */
class Live {
  runs = $state.raw<readonly RunLine[]>();
  run = $state.raw<Run>();
  connected = $state(false);
  /** The host rejected the stream: the user is not signed in, or the run does not exist. The page shows which. */
  refused = $state(false);
  /** The host has exited with its run, and sent the final state first. */
  exited = $state(false);
  /** Loads the code of other pages. An exiting host waits a few seconds for it. */
  preload: () => Promise<unknown> = async () => {};
  reconnects = $state(0);
  lastMessageMs = $state(0);
  nowMs = $state(Date.now());
  readonly silentS = $derived(Math.max(0, Math.round((this.nowMs - this.lastMessageMs) / 1_000)));
  readonly state = $derived.by(() => {
    if (saved !== undefined) return 'saved';
    if (this.exited) return 'exited';
    if (this.refused) return 'refused';
    if (!this.connected) return this.lastMessageMs === 0 && this.#tries === 0 ? 'connecting' : 'reconnecting';
    if (this.lastMessageMs === 0) return 'connecting';
    return this.nowMs - this.lastMessageMs > STALE_AFTER_MS ? 'stale' : 'live';
  });

  #tries = $state(0);
  #source: EventSource | undefined;
  #retry: ReturnType<typeof setTimeout> | undefined;
  #run: string | null = null;
  #openedMs = 0;

  /** Starts the clock that detects stale data. @returns a function that stops it and closes the stream */
  start(): () => void {
    const clock = setInterval(() => {
      this.nowMs = Date.now();
      if (this.connected && this.nowMs - Math.max(this.lastMessageMs, this.#openedMs) > DEAD_AFTER_MS)
        this.#reconnect();
    }, 1_000);
    return () => {
      clearInterval(clock);
      clearTimeout(this.#retry);
      this.#source?.close();
    };
  }

  /** Subscribes to one run, or to the list of runs if `run` is null. */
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
    const source = new EventSource(`/v1/events${queryOf({ run: this.#run, final: true })}`);
    this.#source = source;
    source.onopen = () => {
      if (this.#tries > 0) this.reconnects++;
      this.#tries = 0;
      this.exited = false;
      afterExit.responses = undefined;
      this.connected = true;
      this.refused = false;
      this.#openedMs = Date.now();
    };
    source.onmessage = ({ data }) => this.#onMessage(JSON.parse(data) as Streamed);
    source.addEventListener('beat', () => this.#markAlive());
    source.addEventListener('final', ({ data }) => this.#onFinal(JSON.parse(data) as Final));
    source.onerror = () => {
      // The browser closes an EventSource after an error response, but keeps it connecting after a network failure.
      this.refused = source.readyState === EventSource.CLOSED;
      if (this.refused) [this.run, this.runs] = [undefined, undefined];
      this.#reconnect();
    };
  }

  #reconnect(): void {
    this.connected = false;
    this.#source?.close();
    clearTimeout(this.#retry);
    this.#retry = setTimeout(() => this.#open(), RETRY_MS[Math.min(this.#tries++, RETRY_MS.length - 1)]!);
  }

  async #onFinal({ run, answers }: Final): Promise<void> {
    const start = `/runs/${encodeURIComponent(run)}`;
    afterExit.responses = { start, answers };
    this.#source!.onmessage = null;
    [this.run, this.runs, this.exited] = [undefined, undefined, true];
    this.reconnects++;
    await this.preload();
    // Closing the stream lets the host exit. The longest delay avoids reconnecting to it before it has.
    this.#tries = RETRY_MS.length;
    this.#reconnect();
  }

  #markAlive(): void {
    this.lastMessageMs = Date.now();
    this.nowMs = this.lastMessageMs;
  }

  #onMessage(message: Streamed): void {
    this.#markAlive();
    if (message.kind === 'runs') this.runs = message.runs;
    else this.run = message.run;
  }
}

export const live = new Live();
