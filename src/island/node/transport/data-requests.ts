import type { ClientRequest, Agent as HttpAgent, IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import { Readable } from 'node:stream';
import type { BandwidthLimiter } from '../../../exchange/net/bandwidth-limiter.ts';
import { responseOf } from '../../../util/http/fetch.ts';
import { createAgent, openRequest } from '../../../util/http/transport.ts';
import type { Route } from '../../transport/route-search.ts';
import { certificateOf, OTHER_CERTIFICATE } from './route-errors.ts';

/** The per-host connection limit of browsers. */
const CONNECTIONS = 6;
/** Idle timeout of a request. The caller retries. */
const IDLE_TIMEOUT_MS = 30_000;

/**
 * Sends HTTP requests to the coordinator over the same routes as the WebSocket: same certificate, proxy and network
 * interface. After a failure or HTTP 401, the next request uses the next route.
 */
export class DataRequests {
  readonly #routes: readonly Route[];
  readonly #down: BandwidthLimiter | undefined;
  readonly #agents = new Map<Route, HttpAgent>();
  #index = 0;

  /** @param down download bandwidth limit, if any */
  constructor(routes: readonly Route[], down?: BandwidthLimiter) {
    this.#routes = routes;
    this.#down = down;
  }

  get(path: string, headers: Readonly<Record<string, string>>): Promise<Response> {
    return this.#request(path, headers);
  }

  post(path: string, headers: Readonly<Record<string, string>>, json: string): Promise<Response> {
    return this.#request(path, { ...headers, 'content-type': 'application/json' }, json);
  }

  async #request(path: string, headers: Readonly<Record<string, string>>, body?: string): Promise<Response> {
    const index = this.#index;
    const advance = (): void => {
      if (this.#index === index) this.#index = (index + 1) % this.#routes.length;
    };
    try {
      const response = await this.#send(this.#routes[index]!, path, headers, body);
      // A relay refuses the token of an island that has connected directly to the host.
      if (response.status === 401) advance();
      return response;
    } catch (error) {
      advance();
      throw error;
    }
  }

  /** Closes all connections, which fails the requests in progress. Later requests open new ones. */
  close(): void {
    for (const agent of this.#agents.values()) agent.destroy();
  }

  #send(route: Route, path: string, headers: Readonly<Record<string, string>>, body?: string): Promise<Response> {
    const url = new URL(path, route.url.replace(/^ws/, 'http'));
    const { fingerprint } = route;
    // Set on the request, because a proxy agent's TLS options apply only to the connection to the proxy.
    const trust = fingerprint === undefined ? {} : { rejectUnauthorized: false };
    return new Promise((resolve, reject) => {
      const [method, agent] = [body === undefined ? 'GET' : 'POST', this.#agentOf(route, url)];
      const request = openRequest(url, { ...trust, method, headers, agent, timeout: IDLE_TIMEOUT_MS });
      request.on('response', (answer) =>
        resolve(responseOf(answer, this.#down && Readable.from(throttled(answer, this.#down)))),
      );
      request.on('error', reject);
      whenPinned(request, fingerprint, () => request.end(body));
    });
  }

  #agentOf(route: Route, url: URL): HttpAgent {
    const before = this.#agents.get(route);
    if (before !== undefined) return before;
    const { localAddress } = route;
    const settings = {
      keepAlive: true,
      maxSockets: CONNECTIONS,
      // A resumed TLS session would not present the certificate.
      maxCachedSessions: 0,
      ...(localAddress === undefined ? {} : { localAddress }),
    };
    const made = createAgent(url, settings);
    this.#agents.set(route, made);
    return made;
  }
}

/** Calls `send`, which reveals the request's token, only after the certificate matches the invitation's fingerprint. */
export function whenPinned(request: ClientRequest, fingerprint: string | undefined, send: () => void): void {
  if (fingerprint === undefined) return send();
  request.on('socket', (socket: Socket) => {
    const verify = (): void => {
      if (certificateOf(socket) === fingerprint) send();
      else request.destroy(new Error(OTHER_CERTIFICATE.why));
    };
    if (certificateOf(socket) === undefined) socket.once('secureConnect', verify);
    else verify();
  });
}

/** Limits download bandwidth by reading slowly, so that TCP backpressure slows the sender. */
async function* throttled(answer: IncomingMessage, down: BandwidthLimiter): AsyncGenerator<Buffer> {
  for await (const part of answer as AsyncIterable<Buffer>) {
    await down.turn(part.length);
    yield part;
  }
}
