import { setTimeout as sleep } from 'node:timers/promises';
import { backoffMs } from '../../util/backoff.ts';
import { HelioError } from '../../util/errors.ts';
import { type BlobStore, type DirectTransfers, hashOf, PIECE_BYTES, type Pieces } from './blobs.ts';
import { joined, recut, verified } from './pieces.ts';
import type { RetryPolicy } from './retry.ts';
import { inside, isRegion, S3Client, type S3Options, textOf } from './s3-client.ts';
import { AwsCredentialChain } from './s3-credentials.ts';
import { S3Transfers } from './s3-transfers.ts';

/** Larger blobs use a multipart upload. */
const WHOLE_BYTES = 4 * PIECE_BYTES;
/** The S3 limit on parts per object. */
const MAX_PARTS = 10_000;
/** Maximum pages of a listing, with 1,000 keys each. */
const MAX_PAGES = 10_000;
/** An unfinished multipart upload older than this was left by a killed process. */
const ABANDONED_MS = 86_400_000;
/** Parts of one blob that upload at once. One connection to S3 carries about 100 MB/s. */
const PARALLEL_PARTS = 4;
const COMPLETE_TRIES = 5;
const PING_MS = 4_000;
/** The retry limit at startup is short, since the address may be wrong. */
const OPEN_MS = 20_000;

/** One credential chain per environment, so that all runs of a process share one set of temporary credentials. */
const chains = new WeakMap<NodeJS.ProcessEnv, AwsCredentialChain>();

/**
 * Reads the standard AWS variables. Keys in the environment come first; without them AWS's credential chain is used.
 *
 * @throws HelioError HELIO-1006 when only one of the two keys is set, or the region is malformed
 */
export function s3Options(url: string, environment: NodeJS.ProcessEnv): S3Options {
  const { AWS_ACCESS_KEY_ID: accessKeyId, AWS_SECRET_ACCESS_KEY: secretAccessKey } = environment;
  const region = environment.AWS_REGION || environment.AWS_DEFAULT_REGION || undefined;
  const endpoint = environment.AWS_ENDPOINT_URL_S3 || environment.AWS_ENDPOINT_URL || undefined;
  if (region !== undefined && endpoint === undefined && !isRegion(region)) {
    throw new HelioError(
      'HELIO-1006',
      `${environment.AWS_REGION ? 'AWS_REGION' : 'AWS_DEFAULT_REGION'} is ${JSON.stringify(region)}, which is not a valid region.`,
      'Set a region such as eu-central-1, or unset the variable.',
    );
  }
  const publicEndpoint = environment.HELIOTROPE_S3_PUBLIC_URL || undefined;
  if (publicEndpoint !== undefined && !(/^https?:\/\//.test(publicEndpoint) && URL.canParse(publicEndpoint))) {
    throw new HelioError(
      'HELIO-1006',
      `HELIOTROPE_S3_PUBLIC_URL is ${JSON.stringify(publicEndpoint)}, which is not an HTTP address.`,
      'Set the address at which islands reach the S3 server, such as https://s3.example.org, or unset the variable.',
    );
  }
  const place = { url, endpoint, publicEndpoint, region: region ?? 'us-east-1', detectRegion: region === undefined };
  if (accessKeyId && secretAccessKey) {
    const sessionToken = environment.AWS_SESSION_TOKEN;
    return { ...place, accessKeyId, secretAccessKey, ...(sessionToken ? { sessionToken } : {}) };
  }
  if (accessKeyId || secretAccessKey) {
    throw new HelioError(
      'HELIO-1006',
      `${url} needs two keys, and ${accessKeyId ? 'AWS_SECRET_ACCESS_KEY' : 'AWS_ACCESS_KEY_ID'} is not set.`,
      'Set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither to use a profile or a role.',
    );
  }
  const credentials = chains.get(environment) ?? new AwsCredentialChain(region);
  chains.set(environment, credentials);
  return { ...place, accessKeyId: '', secretAccessKey: '', credentials };
}

/** Blobs as objects in an S3-compatible store. Writes are atomic, and hashes are verified on upload and download. */
export class S3Blobs implements BlobStore {
  readonly transfers: DirectTransfers;
  readonly #client: S3Client;
  readonly #prefix: string;

  /** @param run names the run's folder under the prefix */
  constructor(options: S3Options, run: string, retry: Partial<RetryPolicy> = {}) {
    this.#client = new S3Client(options, retry);
    this.#prefix = prefixOf(options.url, run, 'blobs');
    this.transfers = new S3Transfers(this.#client, this.#prefix, prefixOf(options.url, run, 'incoming'));
  }

  /** @throws HelioError HELIO-1006 if no credentials are found */
  async requireCredentials(): Promise<void> {
    await this.#client.requireCredentials();
  }

  async put(hash: string, bytes: Uint8Array): Promise<void> {
    if (bytes.length > WHOLE_BYTES) return this.putPieces(hash, bytes.length, [bytes]);
    await this.#putObject(hash, bytes);
  }

  async putPieces(hash: string, size: number, pieces: Pieces): Promise<void> {
    const whole = verified(hash, size, pieces, `The data for ${this.#place(hash)}`);
    if (size <= WHOLE_BYTES) await this.#putObject(hash, await joined(size, whole));
    else await this.#putParts(hash, size, whole);
  }

  async get(hash: string): Promise<Uint8Array> {
    const whole = new Uint8Array(await this.#sizeOf(hash));
    for await (const _ of verified(hash, whole.length, this.#ranges(hash, whole.length, whole), this.#place(hash)));
    return whole;
  }

  async *getPieces(hash: string): AsyncGenerator<Uint8Array> {
    const size = await this.#sizeOf(hash);
    yield* verified(hash, size, this.#ranges(hash, size), this.#place(hash));
  }

  async delete(hash: string): Promise<void> {
    const { status, bytes } = await this.#client.request({ method: 'DELETE', at: this.#at(hash), accepts: [404] });
    if (status === 404 && !isCode(bytes, 'NoSuchKey')) throw this.#refused('DELETE', hash, bytes);
  }

  async list(): Promise<readonly string[]> {
    return (await listKeys(this.#client, this.#prefix)).map((key) => key.slice(key.lastIndexOf('/') + 1));
  }

  /** Aborts abandoned multipart uploads, which are invisible but billed, and deletes islands' unclaimed uploads. */
  async tidy(): Promise<void> {
    const query = new URLSearchParams({ uploads: '', prefix: this.#prefix });
    // Some stores cannot list multipart uploads, and some credentials lack the permission.
    const given = { method: 'GET', at: `?${query}`, accepts: [400, 403, 404, 405, 501] } as const;
    const text = textOf(await this.#client.request(given, { forMs: OPEN_MS }));
    for (const [, upload = ''] of text.matchAll(/<Upload>(.*?)<\/Upload>/gs)) {
      const [key, id, since] = ['Key', 'UploadId', 'Initiated'].map((name) => inside(upload, name));
      if (key === undefined || id === undefined || !key.startsWith(this.#prefix)) continue;
      if (Date.now() - Date.parse(since ?? '') > ABANDONED_MS) await this.#abort(`/${key}`, id);
    }
    await this.transfers.deleteUploads(ABANDONED_MS);
  }

  async ping(): Promise<void> {
    await this.#client.request({ method: 'HEAD', at: '' }, { forMs: 0, answerMs: PING_MS, say: () => {} });
  }

  #at(hash: string): string {
    return `/${this.#prefix}${hash}`;
  }

  #place(hash: string): string {
    return `${this.#client.base}${this.#at(hash)}`;
  }

  #refused(method: string, hash: string, bytes: Uint8Array): HelioError {
    return new HelioError(
      'HELIO-3006',
      `The blob store failed to ${method} ${this.#place(hash)}: ${inside(new TextDecoder().decode(bytes), 'Code') ?? 'refused'}.`,
      'Check its address, keys and bucket. Committed data is safe.',
    );
  }

  async #putObject(hash: string, bytes: Uint8Array): Promise<void> {
    // The store verifies this hash.
    const headers = { 'x-amz-content-sha256': hash };
    await this.#client.request({ method: 'PUT', at: this.#at(hash), body: bytes, headers });
  }

  /** Uploads in parts, each verified by the store. The object is completed only if the total hash matches. */
  async #putParts(hash: string, size: number, pieces: Pieces): Promise<void> {
    const at = this.#at(hash);
    const begun = textOf(await this.#client.request({ method: 'POST', at: `${at}?uploads` }));
    const id = inside(begun, 'UploadId');
    if (id === undefined) throw this.#refused('POST', hash, new TextEncoder().encode(begun));
    const tags: Promise<string>[] = [];
    try {
      for await (const part of recut(pieces, Math.max(PIECE_BYTES, Math.ceil(size / MAX_PARTS)))) {
        const query = new URLSearchParams({ partNumber: String(tags.length + 1), uploadId: id });
        const headers = { 'x-amz-content-sha256': hashOf(part) };
        const sent = this.#client.request({ method: 'PUT', at: `${at}?${query}`, body: part, headers });
        const tag = sent.then((answer) => answer.headers.get('etag') ?? '');
        // Its failure is thrown when its turn comes.
        tag.catch(() => {});
        tags.push(tag);
        await tags.at(-PARALLEL_PARTS);
      }
      await this.#completeParts(hash, size, id, await Promise.all(tags));
    } catch (error) {
      // A part that arrives after the abort would stay in the bucket.
      await Promise.allSettled(tags);
      await this.#abort(at, id).catch(() => {});
      throw error;
    }
  }

  async #completeParts(hash: string, size: number, id: string, tags: readonly string[]): Promise<void> {
    const parts = tags.map((tag, i) => `<Part><PartNumber>${i + 1}</PartNumber><ETag>${tag}</ETag></Part>`).join('');
    const at = `${this.#at(hash)}?${new URLSearchParams({ uploadId: id })}`;
    const body = `<CompleteMultipartUpload>${parts}</CompleteMultipartUpload>`;
    for (let tried = 1; ; tried++) {
      try {
        const { bytes } = await this.#client.request({ method: 'POST', at, body }, { forMs: 0 });
        // S3 can report an error in the body of a 200 response.
        if (inside(new TextDecoder().decode(bytes), 'Code') === undefined) return;
        throw this.#refused('POST', hash, bytes);
      } catch (error) {
        // If only the response was lost, the object exists. This HEAD request also waits out an outage.
        const { status, headers } = await this.#client.request({ method: 'HEAD', at: this.#at(hash), accepts: [404] });
        if (status !== 404 && Number(headers.get('content-length')) === size) return;
        if (tried === COMPLETE_TRIES) throw error;
        await sleep(backoffMs(tried, 200));
      }
    }
  }

  async #abort(at: string, id: string): Promise<void> {
    const query = new URLSearchParams({ uploadId: id });
    await this.#client.request({ method: 'DELETE', at: `${at}?${query}`, accepts: [404, 405, 501] });
  }

  /** Downloads an object by ranges, so that a broken connection costs only one piece. @param whole receives them */
  async *#ranges(hash: string, size: number, whole?: Uint8Array): AsyncGenerator<Uint8Array> {
    for (let at = 0; at < size;) {
      const end = Math.min(size, at + PIECE_BYTES);
      const headers = { range: `bytes=${at}-${end - 1}` };
      const into = whole && { into: whole.subarray(at, end) };
      const { bytes } = await this.#client.request({ method: 'GET', at: this.#at(hash), headers, ...into });
      at += bytes.length;
      if (bytes.length === 0) return;
      yield bytes;
    }
  }

  async #sizeOf(hash: string): Promise<number> {
    const { status, headers } = await this.#client.request({ method: 'HEAD', at: this.#at(hash), accepts: [404] });
    if (status !== 404) return Number(headers.get('content-length') ?? 0);
    throw new HelioError(
      'HELIO-3001',
      `${this.#place(hash)} is missing, but the run's checkpoint needs it.`,
      'Restore it from a copy, or start the run afresh.',
    );
  }
}

const prefixOf = (url: string, ...folders: readonly string[]): string =>
  [...new URL(url).pathname.split('/').filter((part) => part !== ''), ...folders, ''].join('/');

/** The blobs of all runs, each as `RUN/blobs/HASH`. */
export async function listAllBlobs(options: S3Options): Promise<readonly string[]> {
  const prefix = prefixOf(options.url);
  const keys = await listKeys(new S3Client(options, {}), prefix);
  return keys.map((key) => key.slice(prefix.length)).filter((name) => /^(?:[\w-][^/]*\/)+blobs\/\w+$/.test(name));
}

async function listKeys(client: S3Client, prefix: string): Promise<readonly string[]> {
  const names: string[] = [];
  let token: string | undefined;
  for (let page = 0; page < MAX_PAGES; page++) {
    const query = new URLSearchParams({ 'list-type': '2', prefix });
    if (token !== undefined) query.set('continuation-token', token);
    const text = textOf(await client.request({ method: 'GET', at: `?${query}` }));
    names.push(...[...text.matchAll(/<Key>([^<]*\/[0-9a-f]{64})<\/Key>/g)].map(([, name]) => name!));
    token = inside(text, 'NextContinuationToken');
    if (token === undefined) return names;
  }
  throw new HelioError(
    'HELIO-3006',
    `The blob store ${client.base} returns an endless listing under ${prefix}.`,
    'Choose another prefix with --blobs.',
  );
}

const isCode = (bytes: Uint8Array, code: string): boolean => inside(new TextDecoder().decode(bytes), 'Code') === code;
