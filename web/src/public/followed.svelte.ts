import type { PublicRun } from '../../../src/api/schemas/public-run.ts';

/** Each request opens a connection, so a thousand viewers cost the host about 70 a second. */
export const POLL_MS = 15_000;

/** The public view of one run, kept up to date while the page is visible. */
export class FollowedRun {
  view = $state.raw<PublicRun | null>(null);
  /** `missing`: the host has no such page. `unreachable`: `view` is the last one that arrived. */
  problem = $state<'missing' | 'unreachable' | null>(null);
  readonly #path: string;
  #timer: ReturnType<typeof setTimeout> | undefined;

  /** @param run as it appears in the page's URL */
  constructor(run: string) {
    this.#path = `/v1/public/${run}`;
    document.addEventListener('visibilitychange', () => void (document.hidden || this.#poll()));
    void this.#poll();
  }

  async #poll(): Promise<void> {
    clearTimeout(this.#timer);
    try {
      const answer = await fetch(this.#path, { credentials: 'omit', signal: AbortSignal.timeout(POLL_MS) });
      if (answer.ok) this.view = (await answer.json()) as PublicRun;
      const isMissing = answer.status === 404 || answer.status === 401;
      if (isMissing) this.view = null;
      this.problem = answer.ok ? null : isMissing ? 'missing' : 'unreachable';
    } catch {
      this.problem = 'unreachable';
    }
    clearTimeout(this.#timer);
    // The jitter spreads out viewers who came by the same announcement.
    if (!document.hidden) this.#timer = setTimeout(() => this.#poll(), POLL_MS * (0.75 + Math.random() / 2));
  }
}
