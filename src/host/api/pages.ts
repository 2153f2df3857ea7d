import { createHash } from 'node:crypto';
import { existsSync, readFileSync, statSync } from 'node:fs';
import path from 'node:path';
import { promisify } from 'node:util';
import { gzip } from 'node:zlib';
import { COMMAND } from '../../util/command-prefix.ts';
import type { Api } from './environment.ts';

const pack = promisify(gzip);

/** The dashboard's files as Vite has built them. Its pages are one file, which looks at the address itself. */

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
const NOT_BUILT =
  'The pages of the dashboard are being built: this one comes back by itself. If it does not: npm run web\n';
/** Vite puts a hash of its content into the name of everything in this folder. */
const HASHED = /^\/assets\//;

/** Files that are sent packed; the engine of a browser's island has 14 to 27 MB, packed a quarter. */
const PACKED = /\.(wasm|js|css|json|svg|html)$/;
const LEAST_PACKED_BYTES = 1_024;

interface Page {
  readonly changedMs: number;
  readonly body: Uint8Array<ArrayBuffer>;
  readonly etag: string;
  /** By gzip, once somebody has asked for it. */
  packed?: Promise<Uint8Array<ArrayBuffer>>;
}

export function addPages(app: Api, folder: string): void {
  const known = new Map<string, Page>();
  const read = (file: string): Page => {
    const changedMs = statSync(file).mtimeMs;
    const before = known.get(file);
    if (before?.changedMs === changedMs) return before;
    const body = file.endsWith('.html') ? withCommand(readFileSync(file, 'utf8')) : new Uint8Array(readFileSync(file));
    const page = { changedMs, body, etag: `"${createHash('sha256').update(body).digest('base64url').slice(0, 22)}"` };
    known.set(file, page);
    return page;
  };
  app.get('*', async (c) => {
    const wanted = fileFor(folder, c.req.path);
    if (wanted === undefined) return c.text(NOT_BUILT, 503, { refresh: '2' });
    const page = read(wanted);
    const { body, etag } = page;
    c.header('etag', etag);
    c.header('vary', 'accept-encoding');
    c.header('cache-control', HASHED.test(c.req.path) ? 'public, max-age=31536000, immutable' : 'no-cache');
    if (c.req.header('if-none-match') === etag) return c.body(null, 304);
    const type = { 'content-type': TYPES[path.extname(wanted)] ?? 'application/octet-stream' };
    const isPacked = PACKED.test(wanted) && body.length >= LEAST_PACKED_BYTES;
    if (!isPacked || !/\bgzip\b/.test(c.req.header('accept-encoding') ?? '')) return c.body(body, 200, type);
    page.packed ??= pack(body).then((packed) => new Uint8Array(packed));
    return c.body(await page.packed, 200, { ...type, 'content-encoding': 'gzip' });
  });
}

/** Commands on a page are to be typed as this program was called: in a clone by a script of npm. */
const withCommand = (page: string): Uint8Array<ArrayBuffer> =>
  new TextEncoder().encode(page.replace('<html ', `<html data-command="${COMMAND}" `));

/** A file of that name within the folder, or else the page that all addresses are. */
function fileFor(folder: string, asked: string): string | undefined {
  // Whoever joins with a browser needs none of the dashboard.
  const page = path.join(folder, /^\/join(\/|$)/.test(asked) ? 'join.html' : 'index.html');
  const file = path.normalize(path.join(folder, asked));
  const isWithin = file.startsWith(folder + path.sep) && !file.includes('\0');
  if (isWithin && existsSync(file) && statSync(file).isFile()) return file;
  return existsSync(page) ? page : undefined;
}
