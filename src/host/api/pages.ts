import { createHash } from 'node:crypto';
import { existsSync, readFileSync, statSync } from 'node:fs';
import path from 'node:path';
import { promisify } from 'node:util';
import { gzip } from 'node:zlib';
import { COMMAND } from '../../util/command-prefix.ts';
import type { Api } from './context.ts';

const gzipAsync = promisify(gzip);

/** Serves the dashboard's Vite build. It is a single-page application with client-side routing. */

const TYPES: Readonly<Record<string, string>> = {
  '.html': 'text/html; charset=utf-8',
  '.js': 'text/javascript; charset=utf-8',
  '.mjs': 'text/javascript; charset=utf-8',
  '.css': 'text/css; charset=utf-8',
  '.json': 'application/json',
  '.webmanifest': 'application/manifest+json',
  '.svg': 'image/svg+xml',
  '.png': 'image/png',
  '.ico': 'image/x-icon',
  '.woff2': 'font/woff2',
  '.wasm': 'application/wasm',
  '.txt': 'text/plain; charset=utf-8',
};
/** A `Refresh` header does not reload a URL with a fragment, such as a sign-in link, and inline scripts are blocked. */
const RELOAD_SCRIPT = '/reload.js';
const NOT_BUILT = `<!doctype html><html lang="en"><title>Heliotrope</title><script src="${RELOAD_SCRIPT}"></script>
<p>The dashboard is being built, and this page reloads automatically. If it does not load, run: npm run web</p></html>
`;
/** Files in this folder have a content hash in their name, so they can be cached forever. */
const HASHED = /^\/assets\//;

/** File types served with gzip. It shrinks the browser island's engine (14 to 27 MB) to a quarter. */
const COMPRESSIBLE = /\.(wasm|js|css|json|svg|html)$/;
const MIN_COMPRESSED_BYTES = 1_024;

interface Page {
  readonly changedMs: number;
  readonly body: Uint8Array<ArrayBuffer>;
  readonly etag: string;
  /** The gzipped body, computed on first request. */
  packed?: Promise<Uint8Array<ArrayBuffer>>;
}

/** @param entry the HTML page for every path that is not a file, instead of the dashboard's */
export function addPages(app: Api, folder: string, entry?: string): void {
  const cache = new Map<string, Page>();
  const read = (file: string): Page => {
    const changedMs = statSync(file).mtimeMs;
    const before = cache.get(file);
    if (before?.changedMs === changedMs) return before;
    const body = file.endsWith('.html') ? withCommand(readFileSync(file, 'utf8')) : new Uint8Array(readFileSync(file));
    const page = { changedMs, body, etag: `"${createHash('sha256').update(body).digest('base64url').slice(0, 22)}"` };
    cache.set(file, page);
    return page;
  };
  app.get('*', async (c) => {
    if (c.req.path === RELOAD_SCRIPT)
      return c.body('setTimeout(() => location.reload(), 2000);', 200, { 'content-type': TYPES['.js']! });
    const wanted = fileFor(folder, c.req.path, entry);
    if (wanted === undefined) return c.html(NOT_BUILT, 503);
    const page = read(wanted);
    const { body, etag } = page;
    c.header('etag', etag);
    c.header('vary', 'accept-encoding');
    c.header('cache-control', HASHED.test(c.req.path) ? 'public, max-age=31536000, immutable' : 'no-cache');
    if (c.req.header('if-none-match') === etag) return c.body(null, 304);
    const type = { 'content-type': TYPES[path.extname(wanted)] ?? 'application/octet-stream' };
    const isCompressible = COMPRESSIBLE.test(wanted) && body.length >= MIN_COMPRESSED_BYTES;
    if (!isCompressible || !/\bgzip\b/.test(c.req.header('accept-encoding') ?? '')) return c.body(body, 200, type);
    page.packed ??= gzipAsync(body).then((packed) => new Uint8Array(packed));
    return c.body(await page.packed, 200, { ...type, 'content-encoding': 'gzip' });
  });
}

/** Tells the page how the CLI was invoked (an npm script in a clone), so that the commands it shows can be pasted. */
const withCommand = (page: string): Uint8Array<ArrayBuffer> =>
  new TextEncoder().encode(page.replace('<html ', `<html data-command="${COMMAND}" `));

/** Resolves a request path to a file inside `folder`, falling back to the application's HTML page. */
function fileFor(folder: string, requestPath: string, entry: string | undefined): string | undefined {
  // The join page and the public page do not load the dashboard.
  const page = path.join(folder, entry ?? `${/^\/(join|public)(?:\/|$)/.exec(requestPath)?.[1] ?? 'index'}.html`);
  const file = path.normalize(path.join(folder, requestPath));
  const isWithin = file.startsWith(folder + path.sep) && !file.includes('\0');
  if (isWithin && existsSync(file) && statSync(file).isFile()) return file;
  return existsSync(page) ? page : undefined;
}
