import { lookup as resolveName } from 'node:dns';
import { closeSync, existsSync, openSync, rmSync, writeSync } from 'node:fs';
import type { IncomingHttpHeaders, IncomingMessage } from 'node:http';
import { isIP, type LookupFunction } from 'node:net';
import path from 'node:path';
import type { BandwidthLimiter } from '../../exchange/net/bandwidth-limiter.ts';
import type { WebFile } from '../../exchange/protocol/delivery.ts';
import { backoffMs } from '../../util/backoff.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { fileSha256Hex } from '../../util/file-hash.ts';
import { bytesOf, makeFolder } from '../../util/files.ts';
import { proxyFor } from '../../util/http/proxy-rules.ts';
import { sendRequest } from '../../util/http/transport.ts';
import { renamePath } from '../../util/platform/files.ts';
import { stateFolder } from '../../util/state-folder.ts';
import { isPublic } from './public-address.ts';

/**
 * Downloads data that a run file references by URL and hash: `https://HOST/FILE#sha256=…`, or
 * `s3://BUCKET/KEY#sha256=…` in a public bucket. The URL is untrusted, so only public addresses are contacted,
 * including after redirects, and the size is limited.
 */

const NAMED = /^(?:https|s3):\/\/[^#\s]+#sha256=[0-9a-f]{64}$/;
const MAX_REDIRECTS = 5;
const STALL_TIMEOUT_MS = 30_000;
const TRIES = 5;
const LOG_INTERVAL_MS = 15_000;

export const isWebFile = (named: string): boolean => /^(https?|s3):\/\//i.test(named);

/** @throws HelioError HELIO-1001 if the URL has no hash */
export function webFileOf(named: string): WebFile {
  if (!NAMED.test(named))
    throw new HelioError(
      'HELIO-1001',
      `data ${named} is not an https:// or s3:// URL with a hash.`,
      'Write https://HOST/FILE#sha256=HASH; `sha256sum FILE` prints the hash.',
    );
  const [url, hash] = named.split('#sha256=') as [string, string];
  const [, bucket, key] = /^s3:\/\/([^/]+)\/(.+)$/.exec(url) ?? [];
  return { url: bucket === undefined ? url : `https://${bucket}.s3.amazonaws.com/${key}`, sha256: hash };
}

/** The download cache for this machine's own run files. */
export const ownDownloads = (): string => path.join(stateFolder(process.env), 'downloads');

/** The cache path of a file. It retains the file name, which determines the format. */
export const downloadPathOf = ({ url, sha256 }: WebFile, folder: string): string =>
  path.join(folder, sha256, path.posix.basename(new URL(url).pathname).replace(/[^A-Za-z0-9._-]/g, '_') || 'data');

export interface DownloadOptions {
  readonly folder: string;
  readonly mostBytes: number;
  readonly say: (sentence: string) => void;
  readonly down?: BandwidthLimiter | undefined;
  /** For tests: overrides the allowed addresses and the trusted CA. */
  readonly mayReach?: (address: string) => boolean;
  readonly ca?: string;
  /** Sent to the original host only, not to redirect targets. */
  readonly headers?: Readonly<Record<string, string>>;
  /** Maps a refusal by the original host to the caller's own error, which is not retried. */
  readonly explain?: ((status: number, headers: IncomingHttpHeaders) => HelioError | undefined) | undefined;
  /** Attempts while the server is unreachable. */
  readonly tries?: number;
  readonly remedy?: string;
}

/**
 * Downloads the files that are not cached yet, resuming partial downloads.
 * @returns their paths, in order
 * @throws HelioError HELIO-4009 if a file is unavailable, too large or does not match its hash
 */
export async function fetchWebFiles(files: readonly WebFile[], options: DownloadOptions): Promise<readonly string[]> {
  const places: string[] = [];
  let left = options.mostBytes;
  for (const file of files) {
    const place = downloadPathOf(file, options.folder);
    const isRight = async (part: string): Promise<boolean> => (await fileSha256Hex(part)) === file.sha256;
    if (!existsSync(place)) await fetchFile(file.url, place, isRight, { ...options, mostBytes: left });
    left -= bytesOf(place);
    places.push(place);
  }
  return places;
}

/** Downloads a file and renames it into place once `isRight` has verified it. Throws HELIO-4009 on failure. */
export async function fetchFile(
  url: string,
  place: string,
  isRight: (part: string) => Promise<boolean>,
  options: Options,
): Promise<void> {
  const part = `${place}.part`;
  options.say(`fetching ${url}`);
  try {
    makeFolder(path.dirname(place));
    const isBegun = bytesOf(part) > 0;
    await receiveAll(url, part, options);
    if (!(await isRight(part))) {
      rmSync(part, { force: true });
      // The partial file may have been from another version, so start over.
      if (isBegun) return await fetchFile(url, place, isRight, options);
      throw failed(url, 'its content does not match its hash', options.remedy);
    }
    renamePath(part, place);
  } catch (error) {
    throw explainSystemError(error, `write ${place}`);
  }
}

type Options = Omit<DownloadOptions, 'folder'> & {
  /** Bytes `start` to `end` (exclusive) of a file of `size` bytes; only for {@link fetchBytes}. */
  readonly range?: { readonly start: number; readonly end: number; readonly size: number };
};

export type ReadLimits = Pick<Options, 'mostBytes' | 'tries' | 'range' | 'down'>;

export interface FetchedBytes {
  readonly bytes: Buffer;
  readonly headers: IncomingHttpHeaders;
}

/**
 * Reads a response, or a byte range of it, into memory. Connection and server errors are retried.
 * @throws HelioError HELIO-4009, including when the server returns a different range
 */
export async function fetchBytes(url: string, options: Options): Promise<FetchedBytes> {
  for (let tries = 1; ; tries++) {
    try {
      return await receiveBytes(url, options);
    } catch (error) {
      if (error instanceof HelioError) throw error;
      if (tries === (options.tries ?? TRIES)) throw failed(url, (error as Error).message, options.remedy);
      await new Promise((resolve) => setTimeout(resolve, backoffMs(tries, 500)));
    }
  }
}

async function receiveBytes(url: string, options: Options): Promise<FetchedBytes> {
  const { range, mostBytes, remedy } = options;
  // A request from byte 0 always yields a response.
  const response = (await get(new URL(url), 0, options, 0))!;
  try {
    const isWhole = response.statusCode === 200 && range?.start === 0 && range.end === range.size;
    const expected = range && `bytes ${range.start}-${range.end - 1}/${range.size}`;
    if (expected !== undefined && !isWhole && response.headers['content-range'] !== expected)
      throw failed(
        url,
        `the server does not return the requested ${expected}`,
        'Use a server that supports range requests.',
      );
    const pieces: Buffer[] = [];
    let length = 0;
    for await (const piece of response as AsyncIterable<Buffer>) {
      length += piece.length;
      if (length > mostBytes) throw failed(url, `the response has more than ${mostBytes} bytes`, remedy);
      pieces.push(piece);
      await options.down?.turn(piece.length);
    }
    if (range !== undefined && length !== range.end - range.start) throw new Error('the response ends early');
    return { bytes: Buffer.concat(pieces), headers: response.headers };
  } finally {
    response.destroy();
  }
}

/** Resumes after broken connections, and gives up after repeated attempts without progress. */
async function receiveAll(url: string, part: string, options: Options): Promise<void> {
  for (let tries = 1; ; tries++) {
    const before = bytesOf(part);
    try {
      return await receive(url, part, options);
    } catch (error) {
      if (error instanceof HelioError || isDisk(error)) throw error;
      if (bytesOf(part) - before >= PROGRESS_BYTES) tries = 1;
      else if (tries === (options.tries ?? TRIES)) throw failed(url, (error as Error).message, options.remedy);
      await new Promise((resolve) => setTimeout(resolve, backoffMs(tries, 500)));
    }
  }
}
/** Less than this does not count as progress, since a server could trickle single bytes. */
const PROGRESS_BYTES = 2 ** 20;

const isDisk = (error: unknown): boolean =>
  ['ENOSPC', 'EACCES', 'EROFS', 'EDQUOT'].includes((error as NodeJS.ErrnoException).code ?? '');

/** Downloads the remainder of a partial file. */
async function receive(url: string, part: string, options: Options): Promise<void> {
  const have = bytesOf(part);
  const response = await get(new URL(url), have, options, 0);
  // The server has no further bytes: the local file is complete or of another version. The hash check decides.
  if (response === undefined) return;
  const isResumed =
    response.statusCode === 206 && response.headers['content-range']?.startsWith(`bytes ${have}-`) === true;
  let at = isResumed ? have : 0;
  const total = at + Number(response.headers['content-length'] ?? 0);
  const startMs = performance.now();
  let loggedMs = startMs;
  const descriptor = openSync(part, isResumed ? 'a' : 'w', 0o600);
  try {
    for await (const piece of response as AsyncIterable<Buffer>) {
      at += piece.length;
      if (at > options.mostBytes)
        throw failed(url, `it exceeds the limit of ${options.mostBytes} bytes`, options.remedy);
      for (let done = 0; done < piece.length;) done += writeSync(descriptor, piece, done);
      await options.down?.turn(piece.length);
      if (performance.now() - loggedMs < LOG_INTERVAL_MS) continue;
      loggedMs = performance.now();
      options.say(`fetched ${(at / 1e9).toFixed(2)}${total > at ? ` of ${(total / 1e9).toFixed(2)}` : ''} GB`);
    }
    if (loggedMs > startMs && at >= total) options.say(`fetched all ${(at / 1e9).toFixed(2)} GB`);
  } finally {
    closeSync(descriptor);
    response.destroy();
  }
}

/** @returns undefined if the file has no bytes at or after `from` */
async function get(url: URL, from: number, options: Options, redirects: number): Promise<IncomingMessage | undefined> {
  const { mayReach = isPublic, ca, headers: own, remedy, range } = options;
  const span = range === undefined ? (from === 0 ? undefined : `${from}-`) : `${range.start}-${range.end - 1}`;
  if (url.protocol !== 'https:') throw failed(url.href, 'it does not begin with https://', remedy);
  const name = url.hostname.replace(/^\[|\]$/g, '');
  // IP literals skip the DNS lookup, so check them here.
  if (isIP(name) !== 0 && !mayReach(name)) throw notPublic(url);
  const isDirect = proxyFor(url) === undefined;
  if (!isDirect) await refuseOwnNetwork(url, name, mayReach);
  const response = await sendRequest(url, {
    headers: { ...own, ...(span === undefined ? {} : { range: `bytes=${span}` }) },
    timeout: STALL_TIMEOUT_MS,
    agent: false,
    ...(ca === undefined ? {} : { ca }),
    ...(isDirect ? { lookup: guarded(url, mayReach) } : {}),
  });
  const { statusCode = 0, headers } = response;
  if (statusCode === 200 || statusCode === 206) return response;
  response.destroy();
  if ([301, 302, 303, 307, 308].includes(statusCode) && headers.location !== undefined && redirects < MAX_REDIRECTS) {
    const to = new URL(headers.location, url);
    return get(
      to,
      from,
      to.origin === url.origin ? options : { ...options, headers: {}, explain: undefined },
      redirects + 1,
    );
  }
  if (statusCode === 416 && from > 0) return undefined;
  const explained = options.explain?.(statusCode, headers);
  if (explained !== undefined) throw explained;
  if (statusCode >= 500 || statusCode === 429) throw new Error(`HTTP ${statusCode}`);
  throw failed(url.href, redirects === MAX_REDIRECTS ? 'too many redirects' : `HTTP ${statusCode}`, remedy);
}

/** Checks the same addresses that the socket connects to, which defeats DNS rebinding. */
const guarded =
  (url: URL, mayReach: (address: string) => boolean): LookupFunction =>
  (name, options, callback) =>
    resolveName(name, { ...options, all: true }, (error, addresses) => {
      if (error !== null) return callback(error, '', 0);
      if (addresses.length === 0 || !addresses.every(({ address }) => mayReach(address)))
        return callback(notPublic(url), '', 0);
      if (options.all === true) return callback(null, addresses);
      callback(null, addresses[0]!.address, addresses[0]!.family);
    });

/** A proxy resolves names itself, so reject names that resolve to a private address locally. */
const refuseOwnNetwork = (url: URL, name: string, mayReach: (address: string) => boolean): Promise<void> =>
  new Promise((resolve, reject) =>
    resolveName(name, { all: true }, (error, addresses) =>
      error === null && !addresses.every(({ address }) => mayReach(address)) ? reject(notPublic(url)) : resolve(),
    ),
  );

const notPublic = (url: URL): HelioError => failed(url.href, 'its address is not on the public internet');

const failed = (
  url: string,
  why: string,
  remedy = 'Correct data in the run file: use a publicly reachable https:// URL and the hash of its content.',
): HelioError =>
  new HelioError('HELIO-4009', `${url.slice(0, 300).replace(/\p{C}/gu, '?')} cannot be used: ${why}.`, remedy);
