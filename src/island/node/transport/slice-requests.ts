import type { Agent, ClientRequest, IncomingMessage } from 'node:http';
import type { BandwidthLimiter } from '../../../exchange/net/bandwidth-limiter.ts';
import type { SendScheduler } from '../../../exchange/protocol/channel.ts';
import { PIECE_BYTES } from '../../../exchange/protocol/hash.ts';
import { createAgent, openRequest } from '../../../util/http/transport.ts';
import type { EncodedSlice, HeldSlice } from '../../core/platform.ts';
import type { Route } from '../../transport/route-search.ts';
import { SliceRefused, type SliceRequests } from '../../transport/slice-transfers.ts';
import { whenPinned } from './data-requests.ts';

/** The host may keep a request waiting while its workers are busy. */
const IDLE_TIMEOUT_MS = 120_000;

/** Moves slices over the route of a WebSocket: same proxy and network interface and, to the host, same certificate. */
export class NodeSliceRequests implements SliceRequests {
  readonly #route: Route;
  readonly #down: BandwidthLimiter | undefined;
  readonly #isHostNear: () => boolean;
  readonly #agents = new Map<string, Agent>();
  bytes = 0;

  /** @param isHostNear whether the host is in this machine's own network */
  constructor(route: Route, down: BandwidthLimiter | undefined, isHostNear: () => boolean) {
    this.#route = route;
    this.#down = down;
    this.#isHostNear = isHostNear;
  }

  async put(
    url: string,
    payload: EncodedSlice['payload'],
    up: SendScheduler | undefined,
    signal: AbortSignal,
  ): Promise<void> {
    if (!(payload instanceof Uint8Array)) {
      // A rank sends at full speed, so a cap holds only on average.
      for (let left = payload.length; up !== undefined && left > 0 && !signal.aborted;) {
        const bytes = Math.min(left, up.pieceBytes ?? PIECE_BYTES);
        left -= bytes;
        await new Promise<void>((send) => up.take(bytes, send));
      }
      return this.#delegate(url, payload, signal);
    }
    const write = async (request: ClientRequest): Promise<void> => {
      for (let at = 0; at < payload.length && !request.destroyed;) {
        const piece = payload.subarray(at, at + (up?.pieceBytes ?? PIECE_BYTES));
        at += piece.length;
        if (up !== undefined) await new Promise<void>((send) => up.take(piece.length, send));
        await new Promise((written) => request.write(piece, written));
        this.bytes += piece.length;
      }
      request.end();
    };
    const answer = await this.#send(url, 'PUT', { 'content-length': payload.length }, signal, write);
    answer.resume();
  }

  async get(url: string, bytes: number, signal: AbortSignal): Promise<Uint8Array<ArrayBuffer>> {
    const answer = await this.#send(url, 'GET', {}, signal, (request) => void request.end());
    const payload = new Uint8Array(bytes);
    let received = 0;
    for await (const part of answer as AsyncIterable<Buffer>) {
      if (received + part.length > bytes) throw new Error(`the response has more than ${bytes} bytes`);
      payload.set(part, received);
      received += part.length;
      this.bytes += part.length;
      await this.#down?.turn(part.length);
    }
    if (received < bytes) throw new Error(`the response has ${received} of ${bytes} bytes`);
    return payload;
  }

  async getHeld(url: string, slice: HeldSlice, signal: AbortSignal): Promise<void> {
    await this.#delegate(url, slice, signal);
    await this.#down?.turn(slice.length);
  }

  close(): void {
    for (const agent of this.#agents.values()) agent.destroy();
  }

  async #delegate(target: string, slice: HeldSlice, signal: AbortSignal): Promise<void> {
    signal.throwIfAborted();
    const { url, fingerprint = null } = this.#locate(target);
    const failure = await slice.transfer({ origin: url.origin, path: url.pathname + url.search, fingerprint }, signal);
    if (failure?.status === 0) throw new Error(`${url.host}: ${failure.why}`);
    if (failure !== null) throw new SliceRefused(`${url.host}: ${failure.why}`, failure.status);
    this.bytes += slice.length;
  }

  /** The host's certificate does not apply to its bucket. */
  #locate(target: string): { readonly url: URL; readonly fingerprint: string | undefined } {
    const host = new URL(this.#route.url.replace(/^ws/, 'http'));
    const url = new URL(target, host);
    const isHost = url.origin === host.origin;
    // A distant host must not reach devices in the owner's network, which have no certificate from a trusted CA.
    if (!isHost && url.protocol !== 'https:' && !this.#isHostNear())
      throw new SliceRefused(`the host's bucket at ${url.host} does not use TLS`);
    return { url, fingerprint: isHost ? this.#route.fingerprint : undefined };
  }

  /** @returns a successful response, whose body is unread */
  #send(
    target: string,
    method: 'GET' | 'PUT',
    headers: Readonly<Record<string, number>>,
    signal: AbortSignal,
    write: (request: ClientRequest) => Promise<void> | void,
  ): Promise<IncomingMessage> {
    return new Promise((resolve, reject) => {
      const { url, fingerprint } = this.#locate(target);
      const trust = fingerprint === undefined ? {} : { rejectUnauthorized: false };
      const agent = this.#agentOf(url);
      const request = openRequest(url, { ...trust, method, headers, agent, signal, timeout: IDLE_TIMEOUT_MS });
      request.on('error', reject).on('response', (answer) => {
        const { statusCode = 0 } = answer;
        if (statusCode < 300) return resolve(answer);
        reject(new SliceRefused(`${url.host} answered a ${method} request with HTTP ${statusCode}`, statusCode));
        request.destroy();
      });
      whenPinned(request, fingerprint, () => void write(request)?.catch(reject));
    });
  }

  #agentOf(url: URL): Agent {
    const { localAddress } = this.#route;
    // A resumed TLS session would not present the certificate.
    const settings = { keepAlive: true, maxCachedSessions: 0, ...(localAddress === undefined ? {} : { localAddress }) };
    if (!this.#agents.has(url.origin)) this.#agents.set(url.origin, createAgent(url, settings));
    return this.#agents.get(url.origin)!;
  }
}
