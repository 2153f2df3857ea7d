import { createHash } from 'node:crypto';
import { lookup as resolveName } from 'node:dns';
import { closeSync, createReadStream, existsSync, openSync, renameSync, rmSync, writeSync } from 'node:fs';
import type { IncomingHttpHeaders, IncomingMessage } from 'node:http';
import { request } from 'node:https';
import { isIP, type LookupFunction } from 'node:net';
import path from 'node:path';
import { HttpsProxyAgent } from 'https-proxy-agent';
import { getProxyForUrl } from 'proxy-from-env';
import type { LinkTurns } from '../../net/bandwidth-limiter.ts';
import type { WebFile } from '../../protocol/delivery.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { bytesOf, makeFolder } from '../../util/files.ts';
import { isPublic } from './public-address.ts';
import { stateFolder } from './state-folder.ts';

/**
 * Data that a run file names by URL and hash: `https://HOST/FILE#sha256=…`, or `s3://BUCKET/KEY#sha256=…` of a public bucket. Whoever wrote the run file says where
 * to: so only public addresses are asked, also after a redirect, and no more is read than there may be.
 */

const NAMED = /^(?:https|s3):\/\/[^#\s]+#sha256=[0-9a-f]{64}$/;
const MAX_REDIRECTS = 5;
const SILENCE_MS = 30_000;
const TRIES = 5;
/** Between two words about how much has come. */
const TELL_MS = 15_000;

export const isWebFile = (named: string): boolean => /^(https?|s3):\/\//i.test(named);

/** @throws HelioError HELIO-1001 when it has no hash */
export function webFileOf(named: string): WebFile {
  if (!NAMED.test(named))
    throw new HelioError(
      'HELIO-1001',
      `data ${named} is no https:// or s3:// address with a hash.`,
      'Write https://HOST/FILE#sha256=HASH; `sha256sum FILE` prints the hash.',
    );
  const [url, hash] = named.split('#sha256=') as [string, string];
  const [, bucket, key] = /^s3:\/\/([^/]+)\/(.+)$/.exec(url) ?? [];
  return { url: bucket === undefined ? url : `https://${bucket}.s3.amazonaws.com/${key}`, sha256: hash };
}

/** Where this machine keeps what its own run files name. */
export const ownDownloads = (): string => path.join(stateFolder(process.env), 'downloads');

/** The file's name tells how it is read. */
export const placeOf = ({ url, sha256 }: WebFile, folder: string): string =>
  path.join(folder, sha256, path.posix.basename(new URL(url).pathname).replace(/[^A-Za-z0-9._-]/g, '_') || 'data');

export interface DownloadOptions {
  readonly folder: string;
  readonly mostBytes: number;
  readonly say: (sentence: string) => void;
  /** What may come, where that has a cap. */
  readonly down?: LinkTurns | undefined;
  /** Which addresses may be asked, and by which certificates servers are known; for tests. */
  readonly mayReach?: (address: string) => boolean;
  readonly ca?: string;
  /** For the first host that is asked, and for none that it redirects to. */
  readonly headers?: Readonly<Record<string, string>>;
  /** Turns a refusal by the first host into an error of the caller's own, which is not retried. */
  readonly explain?: ((status: number, headers: IncomingHttpHeaders) => HelioError | undefined) | undefined;
  /** How often it is tried while nobody answers. */
  readonly tries?: number;
  /** What to do where a file cannot be had. */
  readonly remedy?: string;
}

/**
 * Fetches files that are not there yet; one that broke off goes on.
 *
 * @returns their places, in order
 * @throws HelioError HELIO-4009 when one cannot be had, is too large, or is another than its hash says
 */
export async function fetchWebFiles(files: readonly WebFile[], options: DownloadOptions): Promise<readonly string[]> {
  const places: string[] = [];
  let left = options.mostBytes;
  for (const file of files) {
    const place = placeOf(file, options.folder);
    const isRight = async (part: string): Promise<boolean> => (await hashOf(part)) === file.sha256;
    if (!existsSync(place)) await fetchFile(file.url, place, isRight, { ...options, mostBytes: left });
    left -= bytesOf(place);
    places.push(place);
  }
  return places;
}

/**
 * One file, in its place once it is whole and right.
 *
 * @param isRight whether the file that came is the one that was meant
 * @throws HelioError HELIO-4009
 */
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
      // What was there before may be the beginning of another version.
      if (isBegun) return await fetchFile(url, place, isRight, options);
      throw failed(url, 'its content is not what its hash says', options.remedy);
    }
    renameSync(part, place);
  } catch (error) {
    throw explainSystemError(error, `keep ${place}`);
  }
}

type Options = Omit<DownloadOptions, 'folder'> & {
  /** Bytes `start` to `end` (exclusive) of a file of `size` bytes; only for {@link fetchBytes}. */
  readonly range?: { readonly start: number; readonly end: number; readonly size: number };
};

export type ReadLimits = Pick<Options, 'mostBytes' | 'tries' | 'range'>;

export interface FetchedBytes {
  readonly bytes: Buffer;
  readonly headers: IncomingHttpHeaders;
}

/**
 * A response, or a byte range of one, in memory. A broken connection or a server error is retried.
 *
 * @throws HelioError HELIO-4009, also when the server sends another range than was requested
 */
export async function fetchBytes(url: string, options: Options): Promise<FetchedBytes> {
  for (let tries = 1; ; tries++) {
    try {
      return await receiveBytes(url, options);
    } catch (error) {
      if (error instanceof HelioError) throw error;
      if (tries === (options.tries ?? TRIES)) throw failed(url, (error as Error).message, options.remedy);
      await new Promise((resolve) => setTimeout(resolve, 500 * 2 ** tries));
    }
  }
}

async function receiveBytes(url: string, options: Options): Promise<FetchedBytes> {
  const { range, mostBytes, remedy } = options;
  // From byte 0 there is always a response.
  const answer = (await ask(new URL(url), 0, options, 0))!;
  try {
    const isWhole = answer.statusCode === 200 && range?.start === 0 && range.end === range.size;
    const expected = range && `bytes ${range.start}-${range.end - 1}/${range.size}`;
    if (expected !== undefined && !isWhole && answer.headers['content-range'] !== expected)
      throw failed(
        url,
        `the server does not return the requested ${expected}`,
        'Use a server that supports range requests.',
      );
    const pieces: Buffer[] = [];
    let length = 0;
    for await (const piece of answer as AsyncIterable<Buffer>) {
      length += piece.length;
      if (length > mostBytes) throw failed(url, `the response has more than ${mostBytes} bytes`, remedy);
      pieces.push(piece);
    }
    if (range !== undefined && length !== range.end - range.start) throw new Error('the response ends early');
    return { bytes: Buffer.concat(pieces), headers: answer.headers };
  } finally {
    answer.destroy();
  }
}

/** Goes on where the connection breaks; gives up where nothing more comes. */
async function receiveAll(url: string, part: string, options: Options): Promise<void> {
  for (let tries = 1; ; tries++) {
    const before = bytesOf(part);
    try {
      return await receive(url, part, options);
    } catch (error) {
      if (error instanceof HelioError || isDisk(error)) throw error;
      if (bytesOf(part) - before >= PROGRESS_BYTES) tries = 1;
      else if (tries === (options.tries ?? TRIES)) throw failed(url, (error as Error).message, options.remedy);
      await new Promise((resolve) => setTimeout(resolve, 500 * 2 ** tries));
    }
  }
}
/** Less than that is no progress: a server could send a byte at a time. */
const PROGRESS_BYTES = 2 ** 20;

const isDisk = (error: unknown): boolean =>
  ['ENOSPC', 'EACCES', 'EROFS', 'EDQUOT'].includes((error as NodeJS.ErrnoException).code ?? '');

/** Takes the rest of a file, from where the part that is there ends. */
async function receive(url: string, part: string, options: Options): Promise<void> {
  const have = bytesOf(part);
  const answer = await ask(new URL(url), have, options, 0);
  // Nothing is behind the part: it is whole, or of another version, which its hash will tell.
  if (answer === undefined) return;
  const goesOn = answer.statusCode === 206 && answer.headers['content-range']?.startsWith(`bytes ${have}-`) === true;
  let at = goesOn ? have : 0;
  const total = at + Number(answer.headers['content-length'] ?? 0);
  let toldMs = performance.now();
  const descriptor = openSync(part, goesOn ? 'a' : 'w', 0o600);
  try {
    for await (const piece of answer as AsyncIterable<Buffer>) {
      at += piece.length;
      if (at > options.mostBytes)
        throw failed(url, `it has more than the ${options.mostBytes} bytes that may be kept`, options.remedy);
      for (let done = 0; done < piece.length; ) done += writeSync(descriptor, piece, done);
      await options.down?.turn(piece.length);
      if (performance.now() - toldMs < TELL_MS) continue;
      toldMs = performance.now();
      options.say(`fetched ${(at / 1e9).toFixed(2)}${total > at ? ` of ${(total / 1e9).toFixed(2)}` : ''} GB`);
    }
  } finally {
    closeSync(descriptor);
    answer.destroy();
  }
}

/** @returns undefined where the file has nothing from there on */
async function ask(url: URL, from: number, options: Options, redirects: number): Promise<IncomingMessage | undefined> {
  const { mayReach = isPublic, ca, headers: own, remedy, range } = options;
  const span = range === undefined ? (from === 0 ? undefined : `${from}-`) : `${range.start}-${range.end - 1}`;
  if (url.protocol !== 'https:') throw failed(url.href, 'it does not begin with https://', remedy);
  const name = url.hostname.replace(/^\[|\]$/g, '');
  // An address that is written as such is not looked up.
  if (isIP(name) !== 0 && !mayReach(name)) throw notPublic(url);
  const proxy = getProxyForUrl(url.href);
  if (proxy !== '') await refuseOwnNetwork(url, name, mayReach);
  const answer = await new Promise<IncomingMessage>((resolve, reject) => {
    const asked = request(url, {
      headers: { ...own, ...(span === undefined ? {} : { range: `bytes=${span}` }) },
      timeout: SILENCE_MS,
      ...(ca === undefined ? {} : { ca }),
      ...(proxy === '' ? { lookup: guarded(url, mayReach), agent: false } : { agent: new HttpsProxyAgent(proxy) }),
    });
    asked.on('response', resolve).on('error', reject).end();
    asked.on('timeout', () => asked.destroy(new Error(`no answer within ${SILENCE_MS / 1000} s`)));
  });
  const { statusCode = 0, headers } = answer;
  if (statusCode === 200 || statusCode === 206) return answer;
  answer.destroy();
  if ([301, 302, 303, 307, 308].includes(statusCode) && headers.location !== undefined && redirects < MAX_REDIRECTS) {
    const to = new URL(headers.location, url);
    return ask(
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
  throw failed(url.href, redirects === MAX_REDIRECTS ? 'it is redirected too often' : `HTTP ${statusCode}`, remedy);
}

/** The address that is checked is the one that is connected to: a name may have another the next time. */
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

/** A proxy looks names up itself; one that means this network here is not asked for. */
const refuseOwnNetwork = (url: URL, name: string, mayReach: (address: string) => boolean): Promise<void> =>
  new Promise((resolve, reject) =>
    resolveName(name, { all: true }, (error, addresses) =>
      error === null && !addresses.every(({ address }) => mayReach(address)) ? reject(notPublic(url)) : resolve(),
    ),
  );

async function hashOf(file: string): Promise<string> {
  const hash = createHash('sha256');
  for await (const piece of createReadStream(file)) hash.update(piece as Buffer);
  return hash.digest('hex');
}

const notPublic = (url: URL): HelioError => failed(url.href, 'its address is none of the public internet');

const failed = (
  url: string,
  why: string,
  remedy = 'Correct data in the run file: an https:// address that anybody can reach, and the hash of what is there.',
): HelioError =>
  new HelioError('HELIO-4009', `${url.slice(0, 300).replace(/\p{C}/gu, '?')} cannot be used: ${why}.`, remedy);
