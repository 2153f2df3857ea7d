import { type ClientRequest, Agent as HttpAgent, type IncomingMessage, request as plainRequest } from 'node:http';
import { Agent as HttpsAgent, request as secureRequest } from 'node:https';
import type { Socket } from 'node:net';
import { Readable } from 'node:stream';
import { HttpsProxyAgent } from 'https-proxy-agent';
import { getProxyForUrl } from 'proxy-from-env';
import type { LinkTurns } from '../../../net/bandwidth-limiter.ts';
import type { Route } from '../../transport/route-search.ts';
import { certificateOf, OTHER_CERTIFICATE } from './route-errors.ts';

/** As many as a browser opens to one host. */
const CONNECTIONS = 6;
/** A host that sends nothing for so long is given up, and asked again. */
const SILENCE_MS = 30_000;

/**
 * GET requests to the coordinator, by the routes on which its WebSocket is reached: the same certificate, proxy and uplink. When one fails, the next one
 * tries another.
 */
export class DataRequests {
  readonly #routes: readonly Route[];
  readonly #down: LinkTurns | undefined;
  readonly #agents = new Map<Route, HttpAgent>();
  #index = 0;

  /** @param down what may come, where that has a cap */
  constructor(routes: readonly Route[], down?: LinkTurns) {
    this.#routes = routes;
    this.#down = down;
  }

  async get(path: string, headers: Readonly<Record<string, string>>): Promise<Response> {
    const index = this.#index;
    try {
      return await this.#ask(this.#routes[index]!, path, headers);
    } catch (error) {
      if (this.#index === index) this.#index = (index + 1) % this.#routes.length;
      throw error;
    }
  }

  close(): void {
    for (const agent of this.#agents.values()) agent.destroy();
  }

  #ask(route: Route, path: string, headers: Readonly<Record<string, string>>): Promise<Response> {
    const url = new URL(path, route.url.replace(/^ws/, 'http'));
    const { fingerprint } = route;
    const send = url.protocol === 'https:' ? secureRequest : plainRequest;
    // Of the request: what a proxy's agent is given holds for the way to the proxy alone.
    const trust = fingerprint === undefined ? {} : { rejectUnauthorized: false };
    return new Promise((resolve, reject) => {
      const request = send(url, { ...trust, headers, agent: this.#agentOf(route, url), timeout: SILENCE_MS });
      request.on('response', (answer) => resolve(responseOf(answer, this.#down)));
      request.on('timeout', () => request.destroy(new Error(`no answer within ${SILENCE_MS / 1000} s`)));
      request.on('error', reject);
      if (fingerprint === undefined) request.end();
      else endWhereKnown(request, fingerprint);
    });
  }

  #agentOf(route: Route, url: URL): HttpAgent {
    const before = this.#agents.get(route);
    if (before !== undefined) return before;
    const { localAddress } = route;
    const settings = {
      keepAlive: true,
      maxSockets: CONNECTIONS,
      // With a session of before no certificate is shown.
      maxCachedSessions: 0,
      ...(localAddress === undefined ? {} : { localAddress }),
    };
    const proxy = getProxyForUrl(url.href);
    const made =
      proxy !== ''
        ? new HttpsProxyAgent(proxy, settings)
        : url.protocol === 'https:'
          ? new HttpsAgent(settings)
          : new HttpAgent(settings);
    this.#agents.set(route, made);
    return made;
  }
}

/** Nothing is said, and no token shown, before the certificate is the one of the invitation. */
function endWhereKnown(request: ClientRequest, fingerprint: string): void {
  request.on('socket', (socket: Socket) => {
    const look = (): void => {
      if (certificateOf(socket) === fingerprint) request.end();
      else request.destroy(new Error(OTHER_CERTIFICATE.why));
    };
    if (certificateOf(socket) === undefined) socket.once('secureConnect', look);
    else look();
  });
}

/** What is not read is not sent any more. */
async function* paced(answer: IncomingMessage, down: LinkTurns): AsyncGenerator<Buffer> {
  for await (const part of answer as AsyncIterable<Buffer>) {
    await down.turn(part.length);
    yield part;
  }
}

const responseOf = (answer: IncomingMessage, down: LinkTurns | undefined): Response => {
  const headers = Object.entries(answer.headers).map(([name, value]) => [name, String(value)] as [string, string]);
  // Some proxies answer with others, which a Response refuses.
  const { statusCode = 502 } = answer;
  const status = statusCode >= 200 && statusCode <= 599 ? statusCode : 502;
  const hasBody = ![204, 205, 304].includes(status);
  const body = down === undefined ? answer : Readable.from(paced(answer, down));
  return new Response(hasBody ? (Readable.toWeb(body) as ReadableStream) : null, { status, headers });
};
