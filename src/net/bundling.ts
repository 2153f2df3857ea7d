import { createServer, type IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { readStreamPlace, STREAMS } from '../protocol/streams.ts';
import type { ConnectionGuard } from './connection-guard.ts';
import { addressOfRequest, isHandedOn, noteHandedOn } from './request-address.ts';
import { StreamBundle } from './stream-bundle.ts';

/** Puts connections together that are to carry one WebSocket. Each is a stranger's until its island is let in: so the guard limits how many wait here, and for how long. */
export class Bundling {
  readonly #guard: ConnectionGuard;
  readonly #waiting = new Map<string, (Socket | undefined)[]>();
  /** Bundles over which nothing was asked yet, with the request of one of their streams. */
  readonly #silent = new Map<Duplex, IncomingMessage>();
  /** Reads the one request that comes over a bundle, and listens nowhere. */
  readonly #http = createServer(({ socket }) => socket.destroy());

  /** @param upgrade is given the request for a WebSocket */
  constructor(guard: ConnectionGuard, upgrade: (request: IncomingMessage, socket: Duplex, head: Buffer) => void) {
    this.#guard = guard;
    this.#http.on('upgrade', (request, socket, head) => {
      const opened = this.#silent.get(socket)!;
      this.#silent.delete(socket);
      if (isHandedOn(opened)) noteHandedOn(request, addressOfRequest(opened));
      upgrade(request, socket, head);
    });
    this.#http
      .on('checkExpectation', ({ socket }) => socket.destroy())
      .on('clientError', (_, socket) => socket.destroy());
  }

  /** @returns false where it has no place in any bundle */
  take(request: IncomingMessage): boolean {
    const { headers, socket } = request;
    const place = readStreamPlace(String(headers[STREAMS]));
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
    // Blank lines before a request count for no limit of the parser.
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
