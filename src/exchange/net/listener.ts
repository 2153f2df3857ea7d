import { createServer, type Server as HttpServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { createServer as createSecureServer, Server as SecureServer } from 'node:https';
import type { Socket } from 'node:net';
import { type EventLoopUtilization, performance } from 'node:perf_hooks';
import type { Duplex } from 'node:stream';
import { type WebSocket, WebSocketServer } from 'ws';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { MAX_FRAME_BYTES } from '../protocol/frame.ts';
import { refusal } from '../protocol/refusal.ts';
import { SLICES_PATH } from '../protocol/slices.ts';
import { STREAMS } from '../protocol/streams.ts';
import { Bundling } from './bundling.ts';
import { ConnectionGuard, type RejectionReason } from './connection-guard.ts';
import { type ConnectionLimits, connectionLimits } from './limits.ts';
import { checkOrigin, type KnownNames } from './origin-check.ts';
import { coordinatorRoute, islandRoute, pathOf } from './paths.ts';
import {
  addressOfRequest,
  isForwarded,
  isLocalRequest,
  isProxied,
  markForwarded,
  markProxied,
} from './request-address.ts';
import type { TrustedProxies } from './reverse-proxy.ts';
import { StreamBundle } from './stream-bundle.ts';

/** Browsers, proxies and our own clients send the next request only after a response. */
const MAX_PIPELINED_REQUESTS = 4;

/** Measures event loop utilization, including time in which other processes kept this one from running. */
export class EventLoopLoad {
  #before: EventLoopUtilization = performance.eventLoopUtilization();

  /** The event loop's utilization since the last call, from 0 to 1. */
  share(): number {
    const now = performance.eventLoopUtilization();
    const { utilization } = performance.eventLoopUtilization(now, this.#before);
    this.#before = now;
    return utilization;
  }
}

export interface ListenerOptions {
  readonly host: string;
  readonly port: number;
  /** Certificate and key in PEM; undefined: connections are not encrypted. */
  readonly tls: { readonly cert: string; readonly key: string } | undefined;
  readonly known: KnownNames;
  readonly proxies?: TrustedProxies | undefined;
  readonly limits?: ConnectionLimits | undefined;
  readonly members?: readonly string[] | undefined;
  /** Persists the authenticated addresses for the next process. */
  readonly onMembers?: ((addresses: readonly string[]) => void) | undefined;
  readonly nowMs: () => number;
  readonly onFault?: ((error: unknown, place: string) => void) | undefined;
  /** Handles requests that are not for a coordinator. */
  readonly front?: RequestHandler | undefined;
  /** Paths that the `front` handler always serves, even if the host has only one run. */
  readonly ofAll?: readonly string[] | undefined;
  /** The original address of a request that another host of the cluster has proxied; otherwise undefined. */
  readonly handedOn?: ((request: IncomingMessage) => string | undefined) | undefined;
  /** Finds the proxy to the host that owns a run; undefined if no host does. */
  readonly elsewhere?: ((run: string) => Promise<UpgradeProxy | undefined>) | undefined;
  /** The error for an island whose run is not on this host. */
  readonly absent?: ((run: string | undefined) => HelioError | undefined) | undefined;
}

/** Proxies a connection. Rejects if the other host is unreachable and nothing has been sent yet. */
export type UpgradeProxy = (request: IncomingMessage, socket: Duplex, head: Buffer) => Promise<void>;

export type RequestHandler = (request: IncomingMessage, response: ServerResponse) => Promise<void>;

export interface RunEndpoint {
  /** Whether a request comes from an authenticated island, which exempts it from the request rate limit. */
  readonly knows: (request: IncomingMessage) => boolean;
  readonly request: RequestHandler;
  /** Accepts a new, unauthenticated WebSocket. */
  readonly socket: (socket: WebSocket, wire: Socket, address: string, isLocal: boolean) => void;
  readonly turnedAway: (why: RejectionReason) => void;
}

/** Event loop utilization above which unauthenticated connections are shed. */
const OVERLOAD_UTILIZATION = 0.75;
const KEEP_MEMBERS_MS = 5_000;
/** Timeouts for the headers, the whole request, and an idle keep-alive connection. */
const HEADERS_MS = 10_000;
const REQUEST_MS = 30_000;
const KEEP_ALIVE_MS = 5_000;
const MAX_REQUESTS_PER_SOCKET = 100;
/** The timeout of the closing handshake, after which a refused client is disconnected. */
const CLOSE_MS = 2_000;
/** Headroom for new connections that arrive before the evicted ones have closed. */
const EVICTION_HEADROOM = 16;
const TICK_MS = 250;

/** A port shared by runs. Bad input ends only its own connection. Limits on unauthenticated clients span all runs. */
export class Listener {
  readonly guard: ConnectionGuard;
  readonly #http: HttpServer;
  readonly #sockets: WebSocketServer;
  readonly #unanswered = new WeakMap<object, number>();
  readonly #options: ListenerOptions;
  readonly #bundling: Bundling;
  readonly #busy = new EventLoopLoad();
  /** Connections that are exempt from the request timeout. */
  readonly #untimed = new WeakSet<Duplex>();
  /** Proxied connections, which the HTTP and WebSocket servers no longer track. */
  readonly #proxied = new Set<Duplex>();
  #persisted: { readonly newest: string | undefined; readonly nextMs: number } = { newest: undefined, nextMs: 0 };
  /** The attached runs, by name and alias. */
  readonly #runs = new Map<string, RunEndpoint>();
  /** The handlers of WebSockets that are not islands', by path. */
  readonly #otherSockets = new Map<string, RunEndpoint['socket']>();
  readonly #ticker: NodeJS.Timeout;

  private constructor(options: ListenerOptions, http: HttpServer) {
    this.#options = options;
    this.#http = http;
    const limits = options.limits ?? connectionLimits();
    this.guard = new ConnectionGuard(limits, options.nowMs, (why) => this.#count(why), options.members);
    this.#bundling = new Bundling(this.guard, (request, socket, head) => http.emit('upgrade', request, socket, head));
    this.#sockets = new WebSocketServer({
      noServer: true,
      perMessageDeflate: false,
      maxPayload: MAX_FRAME_BYTES,
      // The `ws` package's type definitions lack this option.
      ...{ closeTimeout: CLOSE_MS },
    });
    http.headersTimeout = HEADERS_MS;
    http.requestTimeout = REQUEST_MS;
    http.keepAliveTimeout = KEEP_ALIVE_MS;
    http.maxRequestsPerSocket = MAX_REQUESTS_PER_SOCKET;
    // Set Node's limit above the connection guard's, so that the guard decides which connections to close.
    http.maxConnections = limits.sockets + EVICTION_HEADROOM;
    http.on('connection', (socket: Socket) =>
      this.guard.arrived(socket, options.proxies?.has(socket.remoteAddress ?? '')),
    );
    this.#handle(http);
    this.#ticker = setInterval(() => this.#tick(), TICK_MS).unref();
  }

  /** Routes paths with these names to a run. @returns a function that detaches the run */
  attach(names: readonly string[], run: RunEndpoint): () => void {
    for (const name of names) this.#runs.set(name, run);
    return () => {
      for (const name of names) if (this.#runs.get(name) === run) this.#runs.delete(name);
    };
  }

  /** Passes the new, unauthenticated WebSockets at a path to a handler. */
  attachSocket(path: string, accept: RunEndpoint['socket']): void {
    this.#otherSockets.set(path, accept);
  }

  #handle(http: HttpServer): void {
    this.#sockets.on('error', (error) => this.#fault(error, 'the WebSocket server'));
    this.#sockets.on('wsClientError', (_, socket) => this.#turnAway(socket, '400 Bad Request', 'malformed'));
    http.on('drop', () => this.#count('full'));
    http.on('dropRequest', (_, socket) => {
      // One packet may hold a thousand pipelined requests, so the socket is closed without reading the rest.
      if (!socket.destroyed) this.#count('rate');
      socket.destroy();
    });
    http.on('clientError', (error: NodeJS.ErrnoException, socket) => {
      if (error.code === 'ERR_HTTP_REQUEST_TIMEOUT' && this.#untimed.has(socket)) return;
      this.#turnAway(socket, '400 Bad Request', 'malformed');
    });
    http.on('tlsClientError', (_, socket: Socket) => {
      this.#count('malformed');
      socket.destroy();
    });
    http.on('error', (error) => this.#fault(error, 'accepting connections'));
    http.on('request', (request, response) =>
      this.#guarded(request, 'a request', () => this.#request(request, response)),
    );
    http.on('upgrade', (request, socket, head) =>
      this.#guarded(request, 'an upgrade', () => this.#upgrade(request, socket, head)),
    );
  }

  /** @throws HelioError HELIO-4001 when the port is in use */
  static async start(options: ListenerOptions): Promise<Listener> {
    const http = options.tls === undefined ? createServer() : createSecureServer(options.tls);
    await new Promise<void>((resolve, reject) => {
      const failed = (error: unknown): void =>
        reject(explainSystemError(error, `listen on ${options.host}:${options.port}`));
      http.once('error', failed);
      http.listen(options.port, options.host, () => {
        http.removeListener('error', failed);
        resolve();
      });
    });
    return new Listener(options, http);
  }

  /** Updates load shedding, and persists the authenticated addresses. */
  #tick(): void {
    this.guard.press(this.#busy.share() > OVERLOAD_UTILIZATION);
    const nowMs = this.#options.nowMs();
    const { newest } = this.guard;
    if (newest === this.#persisted.newest || nowMs < this.#persisted.nextMs) return;
    this.#persisted = { newest, nextMs: nowMs + KEEP_MEMBERS_MS };
    this.#options.onMembers?.(this.guard.members);
  }

  get port(): number {
    const address = this.#http.address();
    return typeof address === 'object' && address !== null ? address.port : this.#options.port;
  }

  /** Lifts the size and time limits for an authorized large upload, whose handler has its own timeout. */
  expectBody(socket: Socket): void {
    this.guard.letIn(socket);
    this.#untimed.add(socket);
  }

  /** Replaces the certificate for new connections. Open ones are unaffected. */
  useCertificate(tls: { readonly cert: string; readonly key: string }): void {
    if (this.#http instanceof SecureServer) this.#http.setSecureContext(tls);
  }

  async close(): Promise<void> {
    clearInterval(this.#ticker);
    this.#bundling.close();
    for (const socket of this.#sockets.clients) socket.close(1000);
    for (const socket of this.#proxied) socket.destroy();
    const closed = new Promise<void>((resolve) => this.#http.close(() => resolve()));
    setTimeout(() => {
      for (const socket of this.#sockets.clients) socket.terminate();
      this.#http.closeAllConnections();
    }, 2_000).unref();
    await closed;
  }

  /** Records the client's address if another host of the cluster, or a reverse proxy, has forwarded the request. */
  #noteClient(request: IncomingMessage): void {
    const handedOn = this.#options.handedOn?.(request);
    // A request inside a bundle of streams is opaque to the proxy, so its headers are the client's own.
    const proxies = request.socket instanceof StreamBundle ? undefined : this.#options.proxies;
    const address = handedOn ?? proxies?.clientOf(request);
    if (address === undefined) return;
    if (handedOn === undefined) markForwarded(request, address);
    else markProxied(request, address);
    this.guard.cameFrom(request.socket, address);
  }

  #request(request: IncomingMessage, response: ServerResponse): void {
    if (!this.#mayPipeline(request, response)) return;
    this.#noteClient(request);
    // Limits apply per connection, so a proxy must not reuse one for another client.
    if (isForwarded(request)) response.shouldKeepAlive = false;
    const { run, answer } = this.#answerOf(request);
    const mayAsk = run?.knows(request) === true || this.guard.mayRequest(addressOfRequest(request));
    const tooMany = mayAsk ? undefined : 'rate';
    const isStripped = request.headers['sec-websocket-key'] !== undefined;
    const why = tooMany ?? this.#refusal(request) ?? (isStripped ? 'upgrade' : undefined);
    if (why === undefined) {
      if (run === undefined) this.#passSlice(request, response);
      answer(request, response).catch((error: unknown) => {
        this.#fault(error, 'a request');
        request.socket.destroy();
      });
      return;
    }
    this.#count(why === 'upgrade' ? 'malformed' : why);
    const { status } = REFUSALS[why];
    response.writeHead(status, { 'content-type': 'application/problem+json', connection: 'close' });
    response.end(`${JSON.stringify({ type: 'about:blank', ...REFUSALS[why] })}\n`);
  }

  /**
   * Only the host that owns a run can check a slice's URL, and it answers a wrong one at once. A host that proxies the
   * request therefore lifts its own time limits, and counts only requests that fail.
   */
  #passSlice(request: IncomingMessage, response: ServerResponse): void {
    if (this.#options.elsewhere === undefined) return;
    if (coordinatorRoute(pathOf(request.url) ?? '')?.path.startsWith(`${SLICES_PATH}/`) !== true) return;
    response.shouldKeepAlive = false;
    this.guard.pass(request.socket);
    this.#untimed.add(request.socket);
    response.once('finish', () => {
      if (response.statusCode < 300) this.guard.refund(addressOfRequest(request));
      request.socket.destroySoon();
    });
  }

  /** Closes a connection with too many unanswered requests, because each response would wait in memory. */
  #mayPipeline({ socket }: IncomingMessage, response: ServerResponse): boolean {
    if (socket.destroyed) return false;
    const count = (by: number): void => void this.#unanswered.set(socket, (this.#unanswered.get(socket) ?? 0) + by);
    count(1);
    response.once('finish', () => count(-1));
    if (this.#unanswered.get(socket)! <= MAX_PIPELINED_REQUESTS) return true;
    this.#count('too-much');
    socket.destroy();
    return false;
  }

  /** Routes a request to a coordinator or to the host's `front`. Without a `front`, a single run handles everything. */
  #answerOf(request: IncomingMessage): { readonly run: RunEndpoint | undefined; readonly answer: RequestHandler } {
    const path = pathOf(request.url) ?? '';
    const place = this.#options.ofAll?.includes(path) === true ? undefined : coordinatorRoute(path);
    const run = place === undefined ? undefined : this.#run(place.run);
    if (place !== undefined && run !== undefined) {
      const { search } = new URL(request.url!, 'http://localhost');
      request.url = `${place.path}${search}`;
      return { run, answer: run.request };
    }
    return { run: undefined, answer: this.#options.front ?? this.#run(undefined)?.request ?? notFound };
  }

  /** @param name undefined selects the only run, if there is exactly one */
  #run(name: string | undefined): RunEndpoint | undefined {
    if (name !== undefined) return this.#runs.get(name);
    const all = new Set(this.#runs.values());
    return all.size === 1 ? [...all][0] : undefined;
  }

  #upgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    const wire = request.socket;
    wire.on('error', () => wire.destroy());
    this.#noteClient(request);
    const path = pathOf(request.url);
    if (path === undefined) return this.#turnAway(socket, '400 Bad Request', 'malformed');
    const other = request.headers.upgrade === STREAMS ? undefined : this.#otherSockets.get(path);
    const place = other === undefined ? islandRoute(path) : { run: undefined };
    if (place === undefined) return this.#turnAway(socket, '404 Not Found', 'path');
    const why = this.#refusal(request);
    if (why !== undefined)
      return this.#turnAway(socket, why === 'host' ? '421 Misdirected Request' : '403 Forbidden', why);
    const address = addressOfRequest(request);
    const run = other === undefined ? this.#run(place.run) : { socket: other };
    if ((run === undefined || other !== undefined) && !this.guard.mayAsk(address)) return void socket.destroy();
    const { elsewhere } = this.#options;
    // Parallel TCP streams are proxied one by one, so that the other host applies its limits to each.
    const stays = isProxied(request) || socket instanceof StreamBundle;
    if (run !== undefined || place.run === undefined || elsewhere === undefined || stays)
      return this.#accept(request, socket, head, run, place.run);
    const refuse = (): void => this.#accept(request, socket, head, undefined, place.run);
    elsewhere(place.run)
      .then((handOn) => {
        if (socket.destroyed) return;
        if (handOn === undefined) return refuse();
        // The other host authenticates the client. If that host does not respond, the client is refused and retries.
        this.guard.pass(wire);
        this.#proxied.add(socket);
        socket.once('close', () => this.#proxied.delete(socket));
        return handOn(request, socket, head).catch(refuse);
      })
      .catch((error: unknown) => {
        this.#fault(error, 'a connection for another host');
        socket.destroy();
      });
  }

  #accept(
    request: IncomingMessage,
    socket: Duplex,
    head: Buffer,
    run: Pick<RunEndpoint, 'socket'> | undefined,
    name: string | undefined,
  ): void {
    if (request.headers.upgrade === STREAMS) {
      if (head.length > 0 || !this.#bundling.take(request)) this.#turnAway(socket, '400 Bad Request', 'malformed');
      return;
    }
    const [wire, address] = [request.socket, addressOfRequest(request)];
    this.#sockets.handleUpgrade(request, socket, head, (webSocket) => {
      this.guard.watch(wire);
      if (run !== undefined) return run.socket(webSocket, wire, address, isLocalRequest(request));
      this.guard.refused(address);
      refuse(webSocket, this.#options.absent?.(name) ?? notHere(name));
    });
  }

  #refusal(request: IncomingMessage): 'host' | 'origin' | undefined {
    return isProxied(request) ? undefined : checkOrigin(request.headers, this.#options.known);
  }

  #turnAway(socket: Duplex, status: string, why: RejectionReason): void {
    this.#count(why);
    socket.on('error', () => socket.destroy());
    if (!socket.writable) return void socket.destroy();
    socket.end(`HTTP/1.1 ${status}\r\nConnection: close\r\n\r\n`, () => socket.destroy());
  }

  #guarded(request: IncomingMessage, place: string, work: () => void): void {
    try {
      work();
    } catch (error) {
      this.#fault(error, place);
      request.socket.destroy();
    }
  }

  /** Counts a rejection in the metrics of every run, since its target run is unknown. */
  #count(why: RejectionReason): void {
    for (const run of new Set(this.#runs.values())) run.turnedAway(why);
  }

  #fault(error: unknown, place: string): void {
    this.#options.onFault?.(error, place);
  }
}

const notFound: RequestHandler = async (_, response) => void response.writeHead(404, { connection: 'close' }).end();

const notHere = (run: string | undefined): HelioError =>
  run === undefined
    ? new HelioError(
        'HELIO-4003',
        'The link does not name a run, and this host does not have exactly one.',
        'Ask the host for a new invitation: `heliotrope invite`.',
      )
    : new HelioError('HELIO-4003', `There is no run ${run} at this address.`, 'Ask its host for a new invitation.');

function refuse(socket: WebSocket, error: HelioError): void {
  socket.on('error', () => socket.terminate());
  socket.send(JSON.stringify(refusal(error)));
  socket.close(1008, error.code);
}

/** Problem details (RFC 9457). */
const REFUSALS = {
  rate: {
    status: 429,
    title: 'Too many requests',
    detail: 'This address has exceeded its request rate limit.',
    remedy: 'Wait a few seconds.',
  },
  host: {
    status: 421,
    title: 'Unknown host name',
    detail: 'This host is not known by that name.',
    remedy: "Use the host's IP address, or have its operator add the name: `heliotrope serve --announce NAME:PORT`.",
  },
  upgrade: {
    status: 426,
    title: 'Upgrade required',
    detail: 'A WebSocket request arrived without its Upgrade header.',
    remedy: 'Configure the reverse proxy as in deploy/nginx.conf.',
  },
  origin: {
    status: 403,
    title: 'Not allowed',
    detail: 'Pages from other origins may not access this host.',
    remedy: 'Its operator can allow one: `heliotrope serve --allow-origin ORIGIN`.',
  },
} as const;
