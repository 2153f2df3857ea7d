import { createServer, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { S3Client } from '../src/coordinator/store/s3-client.ts';
import { fetchJson } from '../src/energy/sources/fetch-json.ts';
import { downloadPiece as askForPiece } from '../src/island/features/butterfly/piece-client.ts';

/**
 * Node holds two kinds of abort signal only weakly: the signal inside a `Request`, and the sources of
 * `AbortSignal.any`. Each request below meets a server that stalls while the garbage collector runs.
 * A request that has lost its timeout never ends, and its test fails by timing out.
 */

const TIMEOUT_MS = 300;

let server: Server;
let port = 0;
let behavior: 'no headers' | 'half a body' | 'not yet' = 'no headers';

beforeAll(async () => {
  let collector: NodeJS.Timeout | undefined;
  server = createServer((_, response) => {
    if (behavior === 'half a body') response.writeHead(200, { 'content-length': 32 }).write('{');
    if (behavior === 'not yet') response.writeHead(503).end();
    collector ??= setInterval(() => globalThis.gc!(), 50);
  }).on('close', () => clearInterval(collector));
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  port = (server.address() as AddressInfo).port;
});
afterAll(() => {
  server.closeAllConnections();
  server.close();
});

const downloadPiece = () => {
  // Shortens its deadline. A spy would keep the signal alive, and hide the fault.
  const { timeout } = AbortSignal;
  AbortSignal.timeout = () => timeout.call(AbortSignal, TIMEOUT_MS);
  onTestFinished(() => {
    AbortSignal.timeout = timeout;
  });
  const from = { host: '127.0.0.1', port, key: 'a'.repeat(64) };
  const piece = { hash: 'b'.repeat(64), bytes: 32, atOnce: 32, from, mayBeLate: () => true };
  return askForPiece(piece, '127.0.0.1', new AbortController().signal);
};

describe('a timeout survives garbage collection', { timeout: 20_000 }, () => {
  describe.each(['no headers', 'half a body'] as const)('when the server sends %s', (stall) => {
    beforeAll(() => {
      behavior = stall;
    });

    it('in the S3 client', async () => {
      const keys = { accessKeyId: 'test', secretAccessKey: 'test' };
      const options = { url: 's3://runs', endpoint: `http://127.0.0.1:${port}`, region: 'us-east-1', ...keys };
      const client = new S3Client(options, { forMs: 0, answerMs: TIMEOUT_MS });
      await expect(client.request({ method: 'GET', at: '/key' })).rejects.toThrow('no answer for 0.3 s');
    });

    it('in requests to energy services', async () => {
      const url = new URL(`http://127.0.0.1:${port}/`);
      await expect(fetchJson('A service', url, { timeoutMs: TIMEOUT_MS, nowMs: Date.now })).rejects.toThrow(
        'did not answer within 0.3 s',
      );
    });

    it('in downloads from another island', async () => {
      await expect(downloadPiece()).rejects.toMatchObject({ name: 'TimeoutError' });
    });
  });

  it('between the retries of a download from another island', async () => {
    behavior = 'not yet';
    await expect(downloadPiece()).rejects.toThrow(/timeout|HTTP 503/);
  });
});
