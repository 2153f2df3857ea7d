import { createServer, type IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { readStreamHeader, STREAMS } from '../protocol/streams.ts';
import type { ConnectionGuard } from './connection-guard.ts';
import { addressOfRequest, isForwarded, isProxied, markForwarded, markProxied } from './request-address.ts';
import { StreamBundle } from './stream-bundle.ts';

/**
 * Joins parallel TCP connections into bundles that each carry one WebSocket. They count as unauthenticated until the
 * island is admitted, so the guard limits their number and lifetime.
 */
export class Bundling {
  readonly #guard: ConnectionGuard;
  readonly #waiting = new Map<string, (Socket | undefined)[]>();
  /** Bundles that have not sent an upgrade request yet, with the request of one of their streams. */
  readonly #silent = new Map<Duplex, IncomingMessage>();
  /** Parses the single HTTP request sent over each bundle of parallel TCP streams. It listens on no port. */
  readonly #http = createServer(({ socket }) => socket.destroy());

  /** @param upgrade receives the bundle's WebSocket upgrade request */
  constructor(guard: ConnectionGuard, upgrade: (request: IncomingMessage, socket: Duplex, head: Buffer) => void) {
    this.#guard = guard;
    this.#http.on('upgrade', (request, socket, head) => {
      const opened = this.#silent.get(socket)!;
      this.#silent.delete(socket);
      if (isProxied(opened)) markProxied(request, addressOfRequest(opened));
      else if (isForwarded(opened)) markForwarded(request, addressOfRequest(opened));
      upgrade(request, socket, head);
    });
    this.#http
      .on('checkExpectation', ({ socket }) => socket.destroy())
      .on('clientError', (_, socket) => socket.destroy());
  }

  /** Adds a TCP connection to its bundle of parallel streams. @returns false if it fits no bundle */
  take(request: IncomingMessage): boolean {
    const { headers, socket } = request;
    const place = readStreamHeader(String(headers[STREAMS]));
    if (place === undefined || socket.destroyed || socket instanceof StreamBundle) return false;
    const { bundle, index, count } = place;
    const streams = this.#waiting.get(bundle) ?? Array.from({ length: count }, () => undefined);
    if (streams.length !== count || streams[index] !== undefined) return false;
    streams[index] = socket;
    this.#waiting.set(bundle, streams);
    socket.once('close', () => this.#waiting.get(bundle) === streams && this.#drop(bundle));
    if (!streams.every((stream) => stream !== undefined)) return true;
    this.#waiting.delete(bundle);
    for (const stream of streams)
      stream.write(`HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: ${STREAMS}\r\n\r\n`);
    const whole = new StreamBundle(streams);
    this.#silent.set(whole, request);
    whole.once('close', () => this.#silent.delete(whole));
    this.#http.emit('connection', whole);
    // Limits the bundle's bytes, because the HTTP parser's size limits do not count blank lines before a request.
    this.#guard.watch(whole as Duplex as Socket);
    return true;
  }

  close(): void {
    for (const whole of this.#silent.keys()) whole.destroy();
    for (const bundle of this.#waiting.keys()) this.#drop(bundle);
  }

  #drop(bundle: string): void {
    for (const stream of this.#waiting.get(bundle)!) stream?.destroy();
    this.#waiting.delete(bundle);
  }
}
