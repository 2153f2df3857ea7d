import { randomBytes } from 'node:crypto';
import { type IncomingMessage, request as plainRequest } from 'node:http';
import { type RequestOptions, request as secureRequest } from 'node:https';
import type { Socket } from 'node:net';
import { StreamBundle } from '../../../net/stream-bundle.ts';
import { STREAMS, writeStreamHeader } from '../../../protocol/streams.ts';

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
  const request = url.startsWith('wss:') ? secureRequest : plainRequest;
  const bundle = randomBytes(16).toString('hex');
  const ends: (() => void)[] = [];
  const open = (index: number): Promise<Socket> =>
    new Promise((opened, failed) => {
      const headers = {
        connection: 'Upgrade',
        upgrade: STREAMS,
        [STREAMS]: writeStreamHeader({ bundle, index, count }),
      };
      // Use no shared agent: a resumed TLS session presents no certificate.
      const asking = request(url.replace(/^ws/, 'http'), { agent: false, ...options, headers });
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
