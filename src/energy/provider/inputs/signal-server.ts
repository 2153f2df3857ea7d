import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { z } from 'zod';
import { HelioError } from '../../../util/errors.ts';
import type { Signal } from '../../policy/index.ts';

/**
 * HTTP endpoint through which home automation limits the island's power: an energy manager (such as for §14a EnWG),
 * evcc or a script. Without a token, it listens on loopback only.
 *
 * `PUT /v1/limit {limitW, untilS?, from?}` · `DELETE /v1/limit` · `GET /v1/standing`
 */
export interface SignalServer {
  readonly port: number;
  signals(nowMs: number): readonly Signal[];
  close(): Promise<void>;
}

const limitSchema = z.strictObject({
  limitW: z.number().min(0).max(1e7),
  /** Unix time in seconds. If omitted, the limit holds until it is deleted. */
  untilS: z.number().positive().max(8.64e12).optional(),
  from: z.string().min(1).max(60).default('The home’s energy manager'),
});

const MAX_BODY_BYTES = 4_096;

/** Without a token, listens only on loopback and does not authenticate. Throws HELIO-4001 if the port is in use. */
export async function openSignalServer(options: {
  readonly port: number;
  readonly token: string | undefined;
  readonly standing: () => unknown;
  readonly changed: () => void;
}): Promise<SignalServer> {
  let limit: Signal | undefined;
  const server = createServer((request, response) => void answer(request, response));
  server.requestTimeout = 5_000;
  server.maxConnections = 16;

  async function answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const reply = (status: number, body: unknown): void => {
      response.writeHead(status, { 'content-type': 'application/json', connection: 'close' });
      response.end(`${JSON.stringify(body)}\n`);
    };
    try {
      // Reject requests from web pages open in a local browser.
      if (request.headers.origin !== undefined)
        return reply(403, { error: 'Requests from web pages are not allowed.' });
      if (options.token !== undefined && request.headers.authorization !== `Bearer ${options.token}`)
        return reply(401, { error: 'Send the token from site.yaml: Authorization: Bearer …' });
      const { pathname } = new URL(request.url ?? '/', 'http://switch');
      if (pathname === '/v1/standing' && request.method === 'GET') return reply(200, options.standing());
      if (pathname !== '/v1/limit') return reply(404, { error: 'Not found. Use /v1/limit or /v1/standing.' });
      if (request.method === 'DELETE') limit = undefined;
      else if (request.method === 'PUT') {
        const result = limitSchema.safeParse(JSON.parse(await bodyOf(request)));
        if (!result.success)
          return reply(400, {
            error: `${result.error.issues[0]!.path.join('.') || 'body'}: ${result.error.issues[0]!.message}. Send {"limitW": 0}.`,
          });
        const { limitW, untilS, from } = result.data;
        limit = { from, limitW, untilMs: untilS === undefined ? null : 1000 * untilS };
      } else return reply(405, { error: 'Use PUT or DELETE.' });
      options.changed();
      reply(200, { limit: limit ?? null });
    } catch (error) {
      reply(error instanceof SyntaxError ? 400 : 413, {
        error: 'The request body is not valid JSON, or is too large.',
      });
    }
  }

  await listen(server, options);
  const address = server.address();
  return {
    port: typeof address === 'object' && address !== null ? address.port : options.port,
    signals: (nowMs) => (limit === undefined || (limit.untilMs !== null && limit.untilMs <= nowMs) ? [] : [limit]),
    close: () =>
      new Promise((resolve) => {
        server.close(() => resolve());
        server.closeAllConnections();
      }),
  };
}

async function bodyOf(request: IncomingMessage): Promise<string> {
  let text = '';
  for await (const chunk of request) {
    text += String(chunk);
    if (text.length > MAX_BODY_BYTES) throw new RangeError('too long');
  }
  return text;
}

function listen(
  server: Server,
  { port, token }: { readonly port: number; readonly token: string | undefined },
): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once('error', (error: NodeJS.ErrnoException) =>
      reject(
        new HelioError(
          'HELIO-4001',
          `The signal server cannot listen on port ${port} (${error.code}).`,
          'Choose another `signals.port` in site.yaml.',
        ),
      ),
    );
    server.listen(port, token === undefined ? '127.0.0.1' : undefined, () => {
      server.on('error', () => {});
      resolve();
    });
  });
}
