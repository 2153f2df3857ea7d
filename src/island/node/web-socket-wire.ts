import type { IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import { HttpsProxyAgent } from 'https-proxy-agent';
import { getProxyForUrl } from 'proxy-from-env';
import { WebSocket } from 'ws';
import type { LinkTurns } from '../../net/bandwidth-limiter.ts';
import { LinkMeter } from '../../net/bandwidth-meter.ts';
import { type StreamBundle, streamsOf } from '../../net/stream-bundle.ts';
import { overWebSocket } from '../../protocol/channel.ts';
import { MAX_WELCOME_BYTES } from '../../protocol/messages.ts';
import type { Wire, WireHandlers } from '../coordinator-socket.ts';
import type { Route } from '../route-search.ts';
import { certificateOf } from './certificate.ts';
import { openStreams, StreamsRefused } from './open-streams.ts';
import { PacketLoss } from './packet-loss.ts';
import { OTHER_CERTIFICATE, routeErrorOf } from './route-errors.ts';

/**
 * A WebSocket of Node: from an uplink of choice, through a proxy, to a certificate that the invitation names.
 *
 * @param down what may come, where that has a cap: what is not read fills a buffer of the system, and then the sender waits
 */
export const openWebSocket = (route: Route, handlers: WireHandlers, down?: LinkTurns): Wire => {
  const { url, fingerprint, localAddress, streams = 1 } = route;
  /** Of a proxy that does not answer. */
  const giveUp = new AbortController();
  const way = {
    ...(localAddress === undefined ? {} : { localAddress }),
    ...proxyFor(url, localAddress, giveUp.signal),
    // The invitation has this certificate's fingerprint, so no authority is needed.
    ...(fingerprint === undefined ? {} : { rejectUnauthorized: false }),
  };
  const createConnection = (_: unknown, made: (error: unknown, bundle?: StreamBundle) => void): void =>
    void openStreams(url, streams, way, giveUp.signal).then((bundle) => made(null, bundle), made);
  const socket = new WebSocket(url, {
    perMessageDeflate: false,
    maxPayload: MAX_WELCOME_BYTES,
    // Masks guard caches against scripts in a browser (RFC 6455, section 10.3). Of our own tensors a mask of zeros saves two passes over them.
    generateMask: (mask) => void mask.fill(0),
    ...(streams === 1 ? way : ({ createConnection } as object)),
  });
  let opened: Socket | undefined;
  let meter: LinkMeter | undefined;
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
    // So answer older hosts, and what stands in front of one and knows WebSockets alone.
    const knowsNoStreams = streams > 1 && [400, 404, 426].includes(statusCode);
    handlers.failed({ why: `HTTP ${statusCode}`, remedy: knowsNoStreams ? 'Try without --streams.' : undefined });
  };
  socket.once('unexpected-response', (_, answer) => refused(answer));
  socket.on('error', (error) => {
    if (error instanceof StreamsRefused) return refused(error.answer);
    handlers.failed(isAnswered ? { why: error.message, remedy: undefined } : routeErrorOf(error, route));
  });
  /** Who wants nothing to be read now. */
  const holds = new Set<'reader' | 'cap'>();
  const hold = (who: 'reader' | 'cap'): void => {
    holds.add(who);
    socket.pause();
  };
  const goOn = (who: 'reader' | 'cap'): void => {
    holds.delete(who);
    if (holds.size === 0) socket.resume();
  };
  const came = ({ length }: Buffer): void => {
    const waitMs = down!.spend(length);
    if (waitMs < 1 || holds.has('cap')) return;
    hold('cap');
    setTimeout(() => goOn('cap'), waitMs);
  };
  socket.once('open', () => {
    if (down !== undefined) opened?.on('data', came);
    if (opened !== undefined) meter = new LinkMeter(socket, opened, () => performance.now());
    handlers.opened();
  });
  socket.on('message', (data: Buffer, isBinary) => {
    isAnswered = true;
    handlers.message(isBinary ? data : data.toString());
  });
  socket.once('close', (code, reason) => {
    giveUp.abort();
    handlers.closed(code, reason.toString());
  });
  return {
    ...overWebSocket(socket),
    pause: () => hold('reader'),
    resume: () => goOn('reader'),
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

/** HTTPS_PROXY, HTTP_PROXY and NO_PROXY have their usual meaning. */
function proxyFor(
  url: string,
  localAddress: string | undefined,
  signal: AbortSignal,
): { readonly agent?: HttpsProxyAgent<string> } {
  const proxy = getProxyForUrl(url.replace(/^ws/, 'http'));
  if (proxy === '') return {};
  const from = localAddress === undefined ? {} : { localAddress };
  return { agent: new HttpsProxyAgent(proxy, { ...from, signal } as object) };
}
