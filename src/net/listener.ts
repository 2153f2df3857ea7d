import { createServer, type Server as HttpServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { createServer as createSecureServer, Server as SecureServer } from 'node:https';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { type WebSocket, WebSocketServer } from 'ws';
import { MAX_FRAME_BYTES } from '../protocol/frame.ts';
import { refusal } from '../protocol/refusal.ts';
import { STREAMS } from '../protocol/streams.ts';
import { explainSystemError, HelioError } from '../util/errors.ts';
import { Bundling } from './bundling.ts';
import { ConnectionGuard, type TurnedAway } from './connection-guard.ts';
import { EventLoopLoad } from './event-loop-load.ts';
import { type ConnectionLimits, connectionLimits } from './limits.ts';
import { type KnownNames, refusalOf } from './origin-check.ts';
import { coordinatorPlace, islandPlace, pathOf } from './paths.ts';
import { addressOfRequest, isHandedOn, noteHandedOn } from './request-address.ts';
import { StreamBundle } from './stream-bundle.ts';

export interface ListenerOptions {
  readonly host: string;
  readonly port: number;
  /** Certificate and key in PEM; undefined: connections are not encrypted. */
  readonly tls: { readonly cert: string; readonly key: string } | undefined;
  readonly known: KnownNames;
  readonly limits?: ConnectionLimits | undefined;
  readonly members?: readonly string[] | undefined;
  /** Keeps from where islands were let in, for the process that follows this one. */
  readonly onMembers?: ((addresses: readonly string[]) => void) | undefined;
  readonly nowMs: () => number;
  /** Something went wrong that should not: it is one connection's, and is told with its place. */
  readonly onFault?: ((error: unknown, place: string) => void) | undefined;
  /** Answers what is for no coordinator. */
  readonly front?: Answer | undefined;
  /** Paths that the front answers for all runs, and the only run does not for itself. */
  readonly ofAll?: readonly string[] | undefined;
  /** From where a request came that another host of the same runs hands on; undefined of all others. */
  readonly handedOn?: ((request: IncomingMessage) => string | undefined) | undefined;
  /** Hands an island's connection on to the host that has its run; undefined where none has. */
  readonly elsewhere?: ((run: string) => Promise<HandOn | undefined>) | undefined;
  /** Why a run is not here, for an island that looks for it. */
  readonly absent?: ((run: string | undefined) => HelioError | undefined) | undefined;
}

/** Rejects where nobody was reached, and nothing is said yet. */
export type HandOn = (request: IncomingMessage, socket: Duplex, head: Buffer) => Promise<void>;

export type Answer = (request: IncomingMessage, response: ServerResponse) => Promise<void>;

/** A run that is reached at a port. */
export interface RunAtPort {
  /** Whether a request is an island's, for which there are other limits than for strangers. */
  readonly knows: (request: IncomingMessage) => boolean;
  readonly request: Answer;
  /** An island's connection; nobody knows yet whose. */
  readonly socket: (socket: WebSocket, wire: Socket, address: string) => void;
  readonly turnedAway: (why: TurnedAway) => void;
}

/** Share of its time that this process may be busy before strangers have to wait. */
const BUSY = 0.75;
const KEEP_MEMBERS_MS = 5_000;
/** How long headers, and a whole request, may take; and how long a connection is kept for the next one. */
const HEADERS_MS = 10_000;
const REQUEST_MS = 30_000;
const KEEP_ALIVE_MS = 5_000;
const MAX_REQUESTS_PER_SOCKET = 100;
/** How long the other side may take to answer a close; whoever was refused is gone then, whatever he does. */
const CLOSE_MS = 2_000;
/** Connections that the system hands over before those that make room for them are gone. */
const ROOM_TO_CLOSE = 16;
const TICK_MS = 250;

/**
 * The port, which any number of runs share: accepts connections and closes broken ones. Input on one connection can end only that connection; limits on
 * strangers hold for all runs together.
 */
export class Listener {
  readonly guard: ConnectionGuard;
  readonly #http: HttpServer;
  readonly #sockets: WebSocketServer;
  readonly #options: ListenerOptions;
  readonly #bundling: Bundling;
  readonly #busy = new EventLoopLoad();
  /** Connections whose request may take as long as it takes. */
  readonly #patient = new WeakSet<Duplex>();
  /** Connections that are handed on: no WebSocket of this process, and nothing that the server knows of any more. */
  readonly #handedOn = new Set<Duplex>();
  #kept: { readonly newest: string | undefined; readonly nextMs: number } = { newest: undefined, nextMs: 0 };
  /** By every name that it is reached by. */
  readonly #runs = new Map<string, RunAtPort>();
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
      // Its types do not know this one yet.
      ...{ closeTimeout: CLOSE_MS },
    });
    http.headersTimeout = HEADERS_MS;
    http.requestTimeout = REQUEST_MS;
    http.keepAliveTimeout = KEEP_ALIVE_MS;
    http.maxRequestsPerSocket = MAX_REQUESTS_PER_SOCKET;
    // More than there may be, so that the guard decides who stays.
    http.maxConnections = limits.sockets + ROOM_TO_CLOSE;
    http.on('connection', (socket: Socket) => this.guard.arrived(socket));
    this.#handle(http);
    this.#ticker = setInterval(() => this.#tick(), TICK_MS).unref();
  }

  /** @param names by which paths may name it @returns takes it away: its islands are told that it is absent */
  attach(names: readonly string[], run: RunAtPort): () => void {
    for (const name of names) this.#runs.set(name, run);
    return () => {
      for (const name of names) if (this.#runs.get(name) === run) this.#runs.delete(name);
    };
  }

  #handle(http: HttpServer): void {
    this.#sockets.on('error', (error) => this.#fault(error, 'the WebSocket server'));
    this.#sockets.on('wsClientError', (_, socket) => this.#turnAway(socket, '400 Bad Request', 'malformed'));
    http.on('drop', () => this.#count('full'));
    http.on('dropRequest', (_, socket) => {
      // Of one packet a thousand may come: none of the next is read.
      if (!socket.destroyed) this.#count('rate');
      socket.destroy();
    });
    http.on('clientError', (error: NodeJS.ErrnoException, socket) => {
      if (error.code === 'ERR_HTTP_REQUEST_TIMEOUT' && this.#patient.has(socket)) return;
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

  /** How much there is to do decides who is looked at, and from where islands came is kept. */
  #tick(): void {
    this.guard.press(this.#busy.share() > BUSY);
    const nowMs = this.#options.nowMs();
    const { newest } = this.guard;
    if (newest === this.#kept.newest || nowMs < this.#kept.nextMs) return;
    this.#kept = { newest, nextMs: nowMs + KEEP_MEMBERS_MS };
    this.#options.onMembers?.(this.guard.members);
  }

  /** The port that it listens on. */
  get port(): number {
    const address = this.#http.address();
    return typeof address === 'object' && address !== null ? address.port : this.#options.port;
  }

  /** Whoever sends this request was invited to, and what he sends is large: its reader has a deadline of its own. */
  expectBody(socket: Socket): void {
    this.guard.letIn(socket);
    this.#patient.add(socket);
  }

  /** New connections see this certificate; those that are open go on. */
  useCertificate(tls: { readonly cert: string; readonly key: string }): void {
    if (this.#http instanceof SecureServer) this.#http.setSecureContext(tls);
  }

  async close(): Promise<void> {
    clearInterval(this.#ticker);
    this.#bundling.close();
    for (const socket of this.#sockets.clients) socket.close(1000);
    for (const socket of this.#handedOn) socket.destroy();
    const closed = new Promise<void>((resolve) => this.#http.close(() => resolve()));
    setTimeout(() => {
      for (const socket of this.#sockets.clients) socket.terminate();
      this.#http.closeAllConnections();
    }, 2_000).unref();
    await closed;
  }

  /** Whoever hands a request on has looked at its names already, and says from where it came. */
  #noteHandedOn(request: IncomingMessage): void {
    const address = this.#options.handedOn?.(request);
    if (address === undefined) return;
    noteHandedOn(request, address);
    this.guard.cameFrom(request.socket, address);
  }

  #request(request: IncomingMessage, response: ServerResponse): void {
    this.#noteHandedOn(request);
    const { run, answer } = this.#answerOf(request);
    const mayAsk = run?.knows(request) === true || this.guard.mayRequest(addressOfRequest(request));
    const tooMany = mayAsk ? undefined : 'rate';
    const why = tooMany ?? this.#refusal(request);
    if (why === undefined) {
      answer(request, response).catch((error: unknown) => {
        this.#fault(error, 'a request');
        request.socket.destroy();
      });
      return;
    }
    this.#count(why);
    const { status } = REFUSALS[why];
    response.writeHead(status, { 'content-type': 'application/problem+json', connection: 'close' });
    response.end(`${JSON.stringify({ type: 'about:blank', ...REFUSALS[why] })}\n`);
  }

  /** Who answers a request: a coordinator what is its own, and its host the rest. Where there is no host, the only run answers. */
  #answerOf(request: IncomingMessage): { readonly run: RunAtPort | undefined; readonly answer: Answer } {
    const path = pathOf(request.url) ?? '';
    const place = this.#options.ofAll?.includes(path) === true ? undefined : coordinatorPlace(path);
    const run = place === undefined ? undefined : this.#run(place.run);
    if (place !== undefined && run !== undefined) {
      const { search } = new URL(request.url!, 'http://localhost');
      request.url = `${place.path}${search}`;
      return { run, answer: run.request };
    }
    return { run: undefined, answer: this.#options.front ?? this.#run(undefined)?.request ?? nothing };
  }

  /** @param name undefined: the only one */
  #run(name: string | undefined): RunAtPort | undefined {
    if (name !== undefined) return this.#runs.get(name);
    const all = new Set(this.#runs.values());
    return all.size === 1 ? [...all][0] : undefined;
  }

  #upgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    const wire = request.socket;
    wire.on('error', () => wire.destroy());
    this.#noteHandedOn(request);
    const path = pathOf(request.url);
    if (path === undefined) return this.#turnAway(socket, '400 Bad Request', 'malformed');
    const place = islandPlace(path);
    if (place === undefined) return this.#turnAway(socket, '404 Not Found', 'path');
    const why = this.#refusal(request);
    if (why !== undefined)
      return this.#turnAway(socket, why === 'host' ? '421 Misdirected Request' : '403 Forbidden', why);
    const address = addressOfRequest(request);
    const run = this.#run(place.run);
    if (run === undefined && !this.guard.mayAsk(address)) return void socket.destroy();
    const { elsewhere } = this.#options;
    // Streams are handed on one by one, so that the other host counts each.
    const stays = isHandedOn(request) || socket instanceof StreamBundle;
    if (run !== undefined || place.run === undefined || elsewhere === undefined || stays)
      return this.#accept(request, socket, head, run, place.run);
    const refuse = (): void => this.#accept(request, socket, head, undefined, place.run);
    elsewhere(place.run)
      .then((handOn) => {
        if (socket.destroyed) return;
        if (handOn === undefined) return refuse();
        // The other host decides whether it is let in. One that does not answer may be gone: then it asks again.
        this.guard.pass(wire);
        this.#handedOn.add(socket);
        socket.once('close', () => this.#handedOn.delete(socket));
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
    run: RunAtPort | undefined,
    name: string | undefined,
  ): void {
    if (request.headers.upgrade === STREAMS) {
      if (head.length > 0 || !this.#bundling.take(request)) this.#turnAway(socket, '400 Bad Request', 'malformed');
      return;
    }
    const [wire, address] = [request.socket, addressOfRequest(request)];
    this.#sockets.handleUpgrade(request, socket, head, (webSocket) => {
      this.guard.watch(wire);
      if (run !== undefined) return run.socket(webSocket, wire, address);
      this.guard.refused(address);
      refuse(webSocket, this.#options.absent?.(name) ?? notHere(name));
    });
  }

  #refusal(request: IncomingMessage): 'host' | 'origin' | undefined {
    return isHandedOn(request) ? undefined : refusalOf(request.headers, this.#options.known);
  }

  #turnAway(socket: Duplex, status: string, why: TurnedAway): void {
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

  /** In the metrics of every run: nobody knows to which a stranger wanted. */
  #count(why: TurnedAway): void {
    for (const run of new Set(this.#runs.values())) run.turnedAway(why);
  }

  #fault(error: unknown, place: string): void {
    this.#options.onFault?.(error, place);
  }
}

const nothing: Answer = async (_, response) => void response.writeHead(404, { connection: 'close' }).end();

const notHere = (run: string | undefined): HelioError =>
  run === undefined
    ? new HelioError(
        'HELIO-4003',
        'This host has several runs, or none, and the link does not say which is meant.',
        'Ask the host for a new invitation: `heliotrope invite`.',
      )
    : new HelioError('HELIO-4003', `There is no run ${run} at this address.`, 'Ask its host for a new invitation.');

/** Says why, and closes; whoever does not take it is gone soon. */
function refuse(socket: WebSocket, error: HelioError): void {
  socket.on('error', () => socket.terminate());
  socket.send(JSON.stringify(refusal(error)));
  socket.close(1008, error.code);
}

/** As RFC 9457 has them. */
const REFUSALS = {
  rate: {
    status: 429,
    title: 'Too much at once',
    detail: 'This address asks too often.',
    remedy: 'Wait a few seconds.',
  },
  host: {
    status: 421,
    title: 'Not the name of this host',
    detail: 'This host is not known by that name.',
    remedy: 'Open it by its address; or its operator names it: `heliotrope serve --announce NAME:PORT`.',
  },
  origin: {
    status: 403,
    title: 'Not allowed',
    detail: 'Pages of other origins may not talk to this host.',
    remedy: 'Its operator can allow one: `heliotrope serve --allow-origin ORIGIN`.',
  },
} as const;
