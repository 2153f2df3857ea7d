import type { Agent } from 'node:http';
import type { AgentOptions } from 'node:https';
import { createAgent } from '../../util/http/transport.ts';

/**
 * A host closes an unauthenticated connection after 12 s or 64 kB (`limits.ts`). These limits leave time for a long poll
 * of 8 s, and room for the headers.
 */
const MAX_AGE_MS = 2_000;
const MAX_BYTES = 32 * 1024;
const HEADER_BYTES = 1_024;

/**
 * Lets the requests of a burst share connections, and retires those before the host's limits apply. A new connection
 * costs two round trips, and a machine needs about five requests in a row to get from one job to the next.
 */
export class YoungConnections {
  #current: { readonly agent: Agent; readonly openedMs: number; bytes: number } | undefined;

  /** The agent for the next request, which has a body of `bodyBytes`. All requests have the same origin and trust. */
  agentFor(origin: URL, trust: AgentOptions, bodyBytes: number): Agent {
    const bytes = bodyBytes + HEADER_BYTES;
    const known = this.#current;
    // The wall clock also counts the time asleep.
    if (known !== undefined && Math.abs(Date.now() - known.openedMs) < MAX_AGE_MS && known.bytes + bytes <= MAX_BYTES) {
      known.bytes += bytes;
      return known.agent;
    }
    const agent = createAgent(origin, { ...trust, keepAlive: true });
    setTimeout(() => retire(agent), MAX_AGE_MS).unref();
    this.#current = { agent, openedMs: Date.now(), bytes };
    return agent;
  }

  /** Call after a failed request, since the other connections may be dead too. */
  reset(): void {
    this.#current = undefined;
  }
}

/** Closes the idle connections, and each of the others once its request has ended. */
function retire(agent: Agent): void {
  agent.maxFreeSockets = 0;
  for (const socket of Object.values(agent.freeSockets).flat()) socket?.destroy();
}
