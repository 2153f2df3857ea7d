/** The transport of outgoing HTTP and WebSocket requests. It applies the proxy variables (`proxy-rules.ts`). */
import { type ClientRequest, Agent as HttpAgent, request as httpRequest, type IncomingMessage } from 'node:http';
import { Agent as HttpsAgent, request as httpsRequest, type RequestOptions } from 'node:https';
import { unescape as percentDecode } from 'node:querystring';
import { proxyFor } from './proxy-rules.ts';
import { proxyRefusal, TunnelAgent, type TunnelOptions } from './tunnel-agent.ts';

/** Node's options. An `agent` is `false` for a connection of its own, or comes from {@link createAgent}. */
export interface TransportOptions extends RequestOptions {
  /** The source of the proxy variables. Default: this process. */
  readonly environment?: NodeJS.ProcessEnv;
}

/** For a device in the local network, or a test of reachability, where a proxy would defeat the purpose. */
export const DIRECT: TransportOptions = { environment: {} };

/** The settings of Node's global agent. */
const POOL = { keepAlive: true, timeout: 5_000 };
/** Connection pools, by proxy. */
const tunnels = new Map<string, TunnelAgent>();

/** An agent for requests and upgrades to one origin. @throws ProxyError if the proxy variable is invalid */
export function createAgent(url: URL, options: TunnelOptions = {}): HttpAgent {
  const proxy = proxyFor(url);
  if (proxy !== undefined) return new TunnelAgent(proxy, options);
  const { signal: _, ...direct } = options;
  return /^(https|wss):$/.test(url.protocol) ? new HttpsAgent(direct) : new HttpAgent(direct);
}

/**
 * Starts a request, which the caller ends. It fails once it has been idle for `timeout`.
 * @throws ProxyError if the proxy variable is invalid
 */
export function openRequest(url: URL, { environment, ...options }: TransportOptions = {}): ClientRequest {
  const proxy = options.agent ? undefined : proxyFor(url, environment);
  const request =
    proxy === undefined
      ? nodeRequest(url, options)
      : url.protocol === 'https:'
        ? nodeRequest(url, { ...options, agent: tunnelOf(proxy, options) })
        : forwardedRequest(url, proxy, options);
  const { timeout } = options;
  if (timeout !== undefined)
    request.on('timeout', () => request.destroy(new Error(`no answer within ${timeout / 1000} s`)));
  return request;
}

/** @returns the response, whose body is unread */
export const sendRequest = (
  url: URL,
  options: TransportOptions,
  body?: string | Uint8Array,
): Promise<IncomingMessage> =>
  new Promise((resolve, reject) => openRequest(url, options).on('response', resolve).on('error', reject).end(body));

/** @returns undefined if the body has more than `maxBytes` */
export async function readText(body: AsyncIterable<Uint8Array>, maxBytes: number): Promise<string | undefined> {
  const chunks: Uint8Array[] = [];
  let bytes = 0;
  for await (const chunk of body) {
    bytes += chunk.length;
    if (bytes > maxBytes) return undefined;
    chunks.push(chunk);
  }
  return Buffer.concat(chunks).toString();
}

export const basicAuthorization = (credentials: string): string =>
  `Basic ${Buffer.from(credentials).toString('base64')}`;

const nodeRequest = (url: URL, options: RequestOptions): ClientRequest =>
  (url.protocol === 'https:' ? httpsRequest : httpRequest)(url, options);

function tunnelOf(proxy: URL, { agent, signal, ca, checkServerIdentity }: RequestOptions): TunnelAgent {
  // A pinned certificate is the server's alone, whereas a list of CAs also applies to the proxy.
  if (agent === false) return new TunnelAgent(proxy, { signal, ca: checkServerIdentity ? undefined : ca });
  if (!tunnels.has(proxy.href)) tunnels.set(proxy.href, new TunnelAgent(proxy, POOL));
  return tunnels.get(proxy.href)!;
}

/** Proxies usually refuse to tunnel plain HTTP, and expect the whole URL in the request instead. */
function forwardedRequest(url: URL, proxy: URL, options: RequestOptions): ClientRequest {
  const login = basicAuthorization(`${percentDecode(proxy.username)}:${percentDecode(proxy.password)}`);
  const request = nodeRequest(new URL(proxy.origin), {
    ...options,
    path: `${url.origin}${options.path ?? url.pathname + url.search}`,
    headers: {
      ...(options.headers as object),
      host: url.host,
      ...(proxy.username ? { 'proxy-authorization': login } : {}),
    },
  });
  return request.on('response', (response) => {
    if (response.statusCode === 407) request.destroy().emit('error', proxyRefusal(proxy, 407, Number(url.port)));
  });
}
