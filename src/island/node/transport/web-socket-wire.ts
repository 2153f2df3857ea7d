import { execFile } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import type { Agent, IncomingMessage } from 'node:http';
import type { RequestOptions } from 'node:https';
import type { Socket } from 'node:net';
import { WebSocket } from 'ws';
import { isPrivateAddress } from '../../../exchange/net/address.ts';
import type { BandwidthLimiter } from '../../../exchange/net/bandwidth-limiter.ts';
import { BandwidthMeter } from '../../../exchange/net/bandwidth-meter.ts';
import { StreamBundle, streamsOf } from '../../../exchange/net/stream-bundle.ts';
import { overWebSocket } from '../../../exchange/protocol/channel.ts';
import { MAX_WELCOME_BYTES } from '../../../exchange/protocol/messages.ts';
import { STREAMS, writeStreamHeader } from '../../../exchange/protocol/streams.ts';
import { proxyFor } from '../../../util/http/proxy-rules.ts';
import { createAgent, openRequest } from '../../../util/http/transport.ts';
import type { Wire, WireHandlers } from '../../transport/coordinator-socket.ts';
import type { Route } from '../../transport/route-search.ts';
import { certificateOf, OTHER_CERTIFICATE, refusalOf, routeErrorOf } from './route-errors.ts';
import { NodeSliceRequests } from './slice-requests.ts';

/** Below this many segments, the loss rate is too noisy to report. */
const MIN_SEGMENTS = 500;
const MIN_BYTES = 1e6;
const POLL_MS = 10_000;

/** Measures a connection's TCP retransmission rate by running `ss`, because Node does not expose it. Linux only. */
export class PacketLoss {
  /** The fraction of packets retransmitted; undefined until enough data was sent, or if `ss` is unavailable. */
  share: number | undefined;

  constructor(socket: Socket) {
    if (process.platform !== 'linux' || socket.localAddress === socket.remoteAddress) return;
    const args = ['-tinH', `sport = :${socket.localPort} and dport = :${socket.remotePort}`];
    let nextBytes = MIN_BYTES;
    const timer = setInterval(() => {
      if (socket.bytesWritten < nextBytes) return;
      // Starting the `ss` command is slow from a large process, so sample packet loss at growing intervals.
      nextBytes = 1.5 * socket.bytesWritten;
      try {
        execFile('ss', args, { timeout: POLL_MS }, (_, output) => {
          this.share = lossIn(output) ?? this.share;
        });
      } catch {
        // There is not enough memory to spawn a process. Stop measuring rather than disturb training.
        clearInterval(timer);
      }
    }, POLL_MS).unref();
    socket.once('close', () => clearInterval(timer));
  }
}

/** @param output of `ss -ti` for one connection, which omits `retrans` if there were no retransmissions */
export function lossIn(output: string): number | undefined {
  const sent = Number(/\bdata_segs_out:(\d+)/.exec(output)?.[1] ?? 0);
  return sent < MIN_SEGMENTS ? undefined : Number(/\bretrans:\d+\/(\d+)/.exec(output)?.[1] ?? 0) / sent;
}

/** The server responded, but did not accept the upgrade. */
export class StreamsRefused extends Error {
  readonly answer: IncomingMessage;

  constructor(answer: IncomingMessage) {
    super(`HTTP ${answer.statusCode}`);
    this.answer = answer;
  }
}

/**
 * Opens parallel TCP connections to a WebSocket address and bundles them into one stream.
 * @param signal closes all of them, including those that opened before another failed
 */
export async function openStreams(
  url: string,
  count: number,
  options: RequestOptions,
  signal: AbortSignal,
): Promise<StreamBundle> {
  const target = new URL(url.replace(/^ws/, 'http'));
  const agent = agentFor(url, options.localAddress, signal);
  const bundle = randomBytes(16).toString('hex');
  const ends: (() => void)[] = [];
  const open = (index: number): Promise<Socket> =>
    new Promise((opened, failed) => {
      const headers = {
        connection: 'Upgrade',
        upgrade: STREAMS,
        [STREAMS]: writeStreamHeader({ bundle, index, count }),
      };
      const asking = openRequest(target, { agent, ...options, headers });
      asking.on('upgrade', (_, socket) => opened(socket.on('error', failed)));
      asking.on('response', (answer) => failed(new StreamsRefused(answer)));
      asking.on('error', failed).end();
      ends.push(() => asking.destroy().socket?.destroy());
    });
  signal.addEventListener('abort', () => {
    for (const end of ends) end();
  });
  return new StreamBundle(await Promise.all(Array.from({ length: count }, (_, index) => open(index))));
}

/**
 * Opens a Node WebSocket, with optional local address, proxy and certificate pinned by the invitation.
 * @param down download bandwidth limiter. It pauses reading, so TCP backpressure slows the sender.
 */
export const openWebSocket = (route: Route, handlers: WireHandlers, down?: BandwidthLimiter): Wire => {
  const { url, fingerprint, localAddress, streams = 1 } = route;
  /** Aborts the wait for an unresponsive proxy. */
  const abort = new AbortController();
  const connectOptions = {
    ...(localAddress === undefined ? {} : { localAddress }),
    agent: agentFor(url, localAddress, abort.signal),
    // The invitation pins the certificate's fingerprint, so no CA is needed.
    ...(fingerprint === undefined ? {} : { rejectUnauthorized: false }),
  };
  const createConnection = (_: unknown, made: (error: unknown, bundle?: StreamBundle) => void): void =>
    void openStreams(url, streams, connectOptions, abort.signal).then((bundle) => made(null, bundle), made);
  const socket = new WebSocket(url, {
    perMessageDeflate: false,
    maxPayload: MAX_WELCOME_BYTES,
    // Masking protects caches from browser scripts (RFC 6455, 10.3). A zero mask saves two passes over each tensor.
    generateMask: (mask) => void mask.fill(0),
    ...(streams === 1 ? connectOptions : ({ createConnection } as object)),
  });
  let opened: Socket | undefined;
  let meter: BandwidthMeter | undefined;
  let loss: PacketLoss | undefined;
  let isAnswered = false;
  socket.once('upgrade', (answer) => {
    opened = answer.socket;
    loss = new PacketLoss(streamsOf(opened)[0]!);
    if (fingerprint !== undefined && streamsOf(opened).some((each) => certificateOf(each) !== fingerprint))
      handlers.failed(OTHER_CERTIFICATE);
  });
  const refused = ({ statusCode = 0, headers }: IncomingMessage): void => {
    const afterS = Number(headers['retry-after']);
    if (afterS > 0) handlers.notBefore(afterS);
    handlers.failed({ ...refusalOf(statusCode, route), status: statusCode });
  };
  socket.once('unexpected-response', (_, answer) => refused(answer));
  socket.on('error', (error) => {
    if (error instanceof StreamsRefused) return refused(error.answer);
    handlers.failed(isAnswered ? { why: error.message, remedy: undefined } : routeErrorOf(error, route));
  });
  /** Reasons for which reading is currently paused. */
  const holds = new Set<'reader' | 'cap'>();
  const hold = (who: 'reader' | 'cap'): void => {
    holds.add(who);
    socket.pause();
  };
  const release = (who: 'reader' | 'cap'): void => {
    holds.delete(who);
    if (holds.size === 0) socket.resume();
  };
  const onData = ({ length }: Buffer): void => {
    const waitMs = down!.spend(length);
    if (waitMs < 1 || holds.has('cap')) return;
    hold('cap');
    setTimeout(() => release('cap'), waitMs);
  };
  socket.once('open', () => {
    if (down !== undefined) opened?.on('data', onData);
    if (opened !== undefined) meter = new BandwidthMeter(socket, opened, () => performance.now());
    handlers.opened();
  });
  socket.on('message', (data: Buffer, isBinary) => {
    isAnswered = true;
    handlers.message(isBinary ? data : data.toString());
  });
  socket.once('close', (code, reason) => {
    abort.abort();
    handlers.closed(code, reason.toString());
  });
  const isHostNear = (): boolean => {
    const address = opened && streamsOf(opened)[0]!.remoteAddress;
    return address !== undefined && isPrivateAddress(address) && proxyFor(new URL(url)) === undefined;
  };
  return {
    ...overWebSocket(socket),
    sliceRequests: new NodeSliceRequests(route, down, isHostNear),
    pause: () => hold('reader'),
    resume: () => release('reader'),
    get isOpen() {
      return socket.readyState === WebSocket.OPEN;
    },
    get isPaused() {
      return socket.isPaused;
    },
    get meter() {
      return meter;
    },
    get packetLoss() {
      return loss?.share;
    },
    get bytesRead() {
      return opened?.bytesRead ?? 0;
    },
    get bytesWritten() {
      return opened?.bytesWritten ?? 0;
    },
    close: (code) => socket.close(code),
    terminate: () => socket.terminate(),
  };
};

/** Caches no TLS session, because a resumed one presents no certificate. */
const agentFor = (url: string, localAddress: string | undefined, signal: AbortSignal): Agent =>
  createAgent(new URL(url), { localAddress, signal, maxCachedSessions: 0 });
