import type { HomeResponse } from '../../../src/energy/provider-page/types.ts';
import { ApiError, get, type Problem, postJson, send } from '../data/api.ts';

const POLL_MS = 2_000;

/** The error of a request, worded for this page. Rethrows any other error. */
export function problemOf(error: unknown): Problem {
  if (!(error instanceof ApiError)) throw error;
  if (error.problem.status !== 0) return error.problem;
  return {
    ...error.problem,
    title: 'Heliotrope is not responding',
    detail: 'Heliotrope is not responding.',
    remedy: 'Start it again on that machine. In a downloaded copy, double-click “Open Heliotrope”.',
  };
}

/** The home's state, polled while the page is visible. */
class HomeState {
  response = $state.raw<HomeResponse>();
  /** Why the last poll failed. `response` is then out of date. */
  problem = $state.raw<Problem>();
  hasQuit = $state(false);
  /** Counts commands, so that a poll which began before one cannot undo its result. */
  #commands = 0;

  /** @returns a function that stops polling */
  start(): () => void {
    let timer: ReturnType<typeof setTimeout>;
    const poll = async (): Promise<void> => {
      if (!document.hidden || this.response === undefined) await this.refresh();
      if (this.hasQuit) return;
      // Repeating an invalid cookie would get this address rate-limited.
      if (this.problem?.status !== 401) timer = setTimeout(poll, POLL_MS);
    };
    void poll();
    return () => clearTimeout(timer);
  }

  async refresh(): Promise<void> {
    const commands = this.#commands;
    try {
      const response = await get<HomeResponse>('/v1/home');
      if (commands === this.#commands) this.response = response;
      this.problem = undefined;
    } catch (error) {
      this.problem = problemOf(error);
    }
  }

  /** @throws ApiError if it is refused */
  async quit(): Promise<void> {
    await send('/v1/home/quit', {});
    this.hasQuit = true;
  }

  /** @returns why the command was refused, if it was */
  async send(
    command: 'mode' | 'pause' | 'resume' | 'join' | 'leave' | 'payout' | 'network',
    body: object = {},
  ): Promise<Problem | undefined> {
    try {
      this.response = await postJson<HomeResponse>(`/v1/home/${command}`, body);
      this.#commands++;
      return undefined;
    } catch (error) {
      return problemOf(error);
    }
  }
}

export const home = new HomeState();
