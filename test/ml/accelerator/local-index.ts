import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { onTestFinished } from 'vitest';

export interface LocalIndex {
  /** Such as `http://127.0.0.1:4000`. */
  readonly origin: string;
  /** Content by path. A file `/NAME/FILE` is listed in the index `${origin}/NAME`. */
  readonly files: Map<string, Uint8Array>;
  readonly requests: IncomingMessage[];
  /** Returns true if it has taken over the request. */
  intercept: (request: IncomingMessage, response: ServerResponse) => boolean;
}

/** Serves package indexes (PEP 503) until the test ends. Like download.pytorch.org, it percent-encodes the plus sign. */
export async function localIndex(files: Iterable<readonly [string, Uint8Array]> = []): Promise<LocalIndex> {
  const server = createServer((request, response) => {
    index.requests.push(request);
    if (index.intercept(request, response)) return;
    const wanted = decodeURIComponent(new URL(request.url!, index.origin).pathname);
    const [, name, project] = wanted.split('/');
    const links = [...index.files.keys()]
      .filter((file) => file.startsWith(`/${name}/${project?.replaceAll('-', '_')}-`))
      .map((file) => `<a href="${file.replace('+', '%2B')}">${path.posix.basename(file)}</a><br/>`);
    const body = index.files.get(wanted) ?? Buffer.from(links.join('\n'));
    const headers = { 'content-type': 'text/html', 'content-length': body.length, 'cache-control': 'max-age=600' };
    response.writeHead(body.length === 0 ? 404 : 200, headers).end(body);
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  onTestFinished(() => server.close().closeAllConnections());
  const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const index: LocalIndex = { origin, files: new Map(files), requests: [], intercept: () => false };
  return index;
}

/** An empty state folder, and none of the settings of the person who runs the test. */
export function emptyHome(variables: NodeJS.ProcessEnv): NodeJS.ProcessEnv & { readonly HOME: string } {
  const HOME = mkdtempSync(path.join(tmpdir(), 'heliotrope pytorch '));
  onTestFinished(() => rmSync(HOME, { recursive: true, force: true }));
  return { HOME, HELIOTROPE_HOME: HOME, PIP_CONFIG_FILE: '/dev/null', UV_NO_CONFIG: '1', ...variables };
}

/** Makes the server refuse every request that lacks these credentials. */
export function requireLogin(index: LocalIndex, credentials: string): void {
  index.intercept = ({ headers }, response) => {
    if (headers.authorization === `Basic ${btoa(credentials)}`) return false;
    response.writeHead(401).end();
    return true;
  };
}
