import { AwsV4Signer } from 'aws4fetch';
import { HelioError } from '../../util/errors.ts';
import { freeIfUnshared } from '../../util/floats.ts';
import { foreignCode } from '../../util/foreign-errors.ts';
import { fetchWithProxy } from '../../util/http/fetch.ts';
import { sendRequest } from '../../util/http/transport.ts';
import { type Attempt, DEFAULT_RETRY, ResponseTimeoutError, type RetryPolicy, withRetries } from './retry.ts';
import type { CredentialSource, S3Credentials } from './s3-credentials.ts';

export interface S3Options {
  /** s3://BUCKET/PREFIX */
  readonly url: string;
  readonly endpoint: string | undefined;
  /** The endpoint in presigned URLs, if islands reach the store under another address than this process does. */
  readonly publicEndpoint?: string | undefined;
  readonly region: string;
  /** `region` is only a first guess: the client changes to the region that the store names for the bucket. */
  readonly detectRegion?: boolean;
  readonly accessKeyId: string;
  readonly secretAccessKey: string;
  readonly sessionToken?: string;
  /** A source of refreshable credentials, used instead of the static keys above. */
  readonly credentials?: CredentialSource;
}

export interface S3Request {
  readonly method: 'GET' | 'PUT' | 'POST' | 'DELETE' | 'HEAD';
  /** The part of the URL after the bucket: `/KEY` or `?QUERY`. */
  readonly at: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: Uint8Array | string;
  /** Receives the body of a successful response, which must fit. The answer's `bytes` are then a view of it. */
  readonly into?: Uint8Array;
  /** Error statuses that are returned instead of thrown. */
  readonly accepts?: readonly number[];
}

export interface S3Answer {
  readonly status: number;
  readonly headers: Headers;
  readonly bytes: Uint8Array;
}

/** A connection that is slower than this counts as broken. */
const SLOWEST_BYTES_PER_S = 256 * 1024;
/** Maximum response size. No request needs more than one piece or one listing page. */
const MAX_BYTES = 2 ** 30;
const BULK_BYTES = 2 ** 20;
/** The S3 limit on a presigned URL's lifetime. */
const MAX_VALID_S = 7 * 86_400;
/** Error codes that are retryable despite a 4xx status. */
const RETRYABLE = /<Code>(RequestTimeout|IncompleteBody|OperationAborted|SlowDown)<\/Code>/;
/** The credentials have expired or were rotated. */
const STALE_CREDENTIALS = /<Code>(ExpiredToken|TokenRefreshRequired|InvalidToken|InvalidAccessKeyId)<\/Code>/;

/** By S3 error code. */
const REMEDIES: ReadonlyMap<string, string> = new Map([
  ['NoSuchBucket', 'Create the bucket, or correct its name in --blobs.'],
  ['InvalidAccessKeyId', 'Check AWS_ACCESS_KEY_ID.'],
  ['SignatureDoesNotMatch', 'Check AWS_SECRET_ACCESS_KEY.'],
  ['AccessDenied', 'Check that the bucket exists, and that the keys may list, read, write and delete its objects.'],
]);

/** Validates a region, which becomes part of a host name. */
export const isRegion = (text: string): boolean => /^[a-z0-9][a-z0-9-]{0,39}$/.test(text);

export const textOf = ({ bytes }: S3Answer): string => new TextDecoder().decode(bytes);

/** The text of the first XML element with this name. */
export const inside = (text: string, name: string): string | undefined =>
  new RegExp(`<${name}>([^<]+)<`).exec(text)?.[1];

export class S3Client {
  readonly #options: S3Options;
  readonly #credentials: CredentialSource;
  readonly #signingKeys = new Map<string, ArrayBuffer>();
  readonly #retry: RetryPolicy;
  #region: string;
  #hasReportedVersioning = false;

  constructor(options: S3Options, retry: Partial<RetryPolicy>) {
    this.#options = options;
    this.#credentials = options.credentials ?? { get: async () => options, invalidate: () => {} };
    this.#region = options.region;
    this.#retry = { ...DEFAULT_RETRY, ...retry };
  }

  /** The bucket's URL, also used in messages. */
  get base(): string {
    return this.#bucketAt(this.#options.endpoint);
  }

  #bucketAt(endpoint: string | undefined): string {
    const amazon = `https://s3.${this.#region}.amazonaws.com${this.#region.startsWith('cn-') ? '.cn' : ''}`;
    return `${(endpoint ?? amazon).replace(/\/$/, '')}/${new URL(this.#options.url).host}`;
  }

  /** @throws HelioError HELIO-1006 without credentials. A failed refresh is left to the next request's retries. */
  async requireCredentials(): Promise<void> {
    await this.#credentials.get().catch((error: unknown) => {
      if (error instanceof HelioError) throw error;
    });
  }

  /**
   * A URL that allows one request without credentials. It expires earlier if temporary credentials do.
   *
   * @param headers must be sent with exactly these values
   */
  async presign(
    method: 'GET' | 'PUT',
    at: string,
    validS: number,
    headers: Readonly<Record<string, string>> = {},
  ): Promise<string> {
    const { publicEndpoint, endpoint } = this.#options;
    const expires = Math.min(MAX_VALID_S, Math.max(1, Math.ceil(validS)));
    const url = `${this.#bucketAt(publicEndpoint ?? endpoint)}${at}?X-Amz-Expires=${expires}`;
    const signing = this.#signing(await this.#credentials.get());
    const signer = new AwsV4Signer({ ...signing, url, method, headers, signQuery: true, allHeaders: true });
    return (await signer.sign()).url.href;
  }

  #signing({ accessKeyId, secretAccessKey, sessionToken }: S3Credentials) {
    // One signing key is derived for each day and each secret.
    if (this.#signingKeys.size > 16) this.#signingKeys.clear();
    const keys = { accessKeyId, secretAccessKey, ...(sessionToken ? { sessionToken } : {}) };
    return { ...keys, region: this.#region, service: 's3', cache: this.#signingKeys };
  }

  /** @throws HelioError HELIO-3006 if the store refuses or stays unavailable, HELIO-1006 without credentials */
  async request(request: S3Request, retry: Partial<RetryPolicy> = {}): Promise<S3Answer> {
    const given = { ...this.#retry, ...retry };
    const name = `The blob store ${this.base}`;
    try {
      const send = (attempt: Attempt) => this.#attempt(request, attempt, given.answerMs);
      const answer = await withRetries(name, given, send, retryReason);
      if (request.method === 'DELETE' && answer.headers.get('x-amz-delete-marker') === 'true')
        await this.#reportVersioning(name);
      return answer;
    } catch (error) {
      if (error instanceof HelioError) throw error;
      const region = error instanceof RefusedError ? error.otherRegion : undefined;
      throw new HelioError(
        'HELIO-3006',
        `${name} failed at ${`${request.method} ${request.at}`.trim()}: ${whyOf(error)}.`,
        region === undefined
          ? `${(error instanceof RefusedError && REMEDIES.get(error.reason)) || 'Check its address, keys and bucket.'} Committed data is safe.`
          : `The bucket is in the region ${region}: set AWS_REGION=${region}${this.#options.endpoint === undefined ? '' : ', and the endpoint of that region in AWS_ENDPOINT_URL'}.`,
        { cause: error },
      );
    }
  }

  /** A bucket with suspended versioning also writes delete markers, but frees the space. */
  async #reportVersioning(name: string): Promise<void> {
    if (this.#hasReportedVersioning) return;
    this.#hasReportedVersioning = true;
    const setting = await this.request({ method: 'GET', at: '?versioning' }, { forMs: 0 }).then(textOf, () => '');
    if (inside(setting, 'Status') === 'Suspended') return;
    this.#retry.say(
      `${name} keeps deleted objects as old versions, so its size and cost grow with every merge. Suspend its versioning, or add a lifecycle rule that expires noncurrent versions after one day.`,
    );
  }

  /** Sends the request, and sends it again at once with a corrected region or with renewed credentials, once for each. */
  async #attempt(request: S3Request, attempt: Attempt, answerMs: number): Promise<S3Answer> {
    let mayRelocate = this.#options.detectRegion === true;
    let mayRenew = this.#options.credentials !== undefined;
    for (;;) {
      const credentials = await this.#credentials.get();
      try {
        return await this.#send(request, credentials, attempt, answerMs);
      } catch (error) {
        if (!(error instanceof RefusedError)) throw error;
        if (mayRelocate && error.otherRegion !== undefined) {
          this.#region = error.otherRegion;
          mayRelocate = false;
        } else if (mayRenew && error.mayBeStale) {
          this.#credentials.invalidate(credentials);
          mayRenew = false;
        } else throw error;
      }
    }
  }

  async #send(
    { method, at, headers, body, into, accepts = [] }: S3Request,
    credentials: S3Credentials,
    { heard }: Attempt,
    answerMs: number,
  ): Promise<S3Answer> {
    const region = this.#region;
    const abort = new AbortController();
    let timer: NodeJS.Timeout | undefined;
    const expect = (ms: number): void => {
      clearTimeout(timer);
      timer = setTimeout(() => abort.abort(new ResponseTimeoutError(ms)), ms);
    };
    const sendMs = ((body?.length ?? 0) / SLOWEST_BYTES_PER_S) * 1000;
    heard(sendMs);
    expect(answerMs + sendMs);
    try {
      const content = body === undefined ? {} : { body: body as Uint8Array<ArrayBuffer> | string };
      const url = `${this.base}${at}`;
      const signed = await new AwsV4Signer({
        ...this.#signing(credentials),
        url,
        method,
        headers: { ...headers },
        ...content,
      }).sign();
      // A redirect would invalidate the signature, and carry the session token to another host.
      // The signal goes to fetch itself. A Request object, as aws4fetch's own fetch makes, stops forwarding its
      // signal once it is garbage collected, and the request then never times out.
      const sending = { method, headers: signed.headers, signal: abort.signal };
      const response =
        into !== undefined || (body?.length ?? 0) >= BULK_BYTES
          ? await sendBulk(signed.url, sending, body)
          : await fetchWithProxy(signed.url, { ...sending, redirect: 'manual', ...content });
      const onBytes = (): void => {
        heard();
        expect(answerMs);
      };
      const bytes = await readAll(response, onBytes, response.ok ? into : undefined);
      const answer = { status: response.status, headers: response.headers, bytes };
      if (response.ok) return answer;
      const refusal = new RefusedError(answer, method, region);
      if (accepts.includes(answer.status) && refusal.otherRegion === undefined) return answer;
      throw refusal;
    } catch (error) {
      // Throws the timeout instead of fetch's generic abort error.
      throw abort.signal.aborted ? abort.signal.reason : error;
    } finally {
      clearTimeout(timer);
    }
  }
}

type Received = Pick<Response, 'ok' | 'status' | 'headers'> & { readonly body: AsyncIterable<Uint8Array> | null };

/** Like `fetch`, which copies a body twice in each direction. That took a third of a merge worker's time. */
async function sendBulk(
  url: URL,
  { method, headers, signal }: { readonly method: string; readonly headers: Headers; readonly signal: AbortSignal },
  body: Uint8Array | string | undefined,
): Promise<Received> {
  const message = await sendRequest(url, { method, headers: Object.fromEntries(headers), signal }, body);
  const { statusCode: status = 502 } = message;
  const received = Object.entries(message.headers).map(([name, value]): [string, string] => [name, String(value)]);
  return { ok: status >= 200 && status < 300, status, headers: new Headers(received), body: message };
}

/** Reads the whole body, and throws if it is truncated. */
async function readAll(response: Received, onBytes: () => void, into: Uint8Array | undefined): Promise<Uint8Array> {
  const promised = Number(response.headers.get('content-length') ?? Number.NaN);
  const chunks: Uint8Array[] = [];
  let length = 0;
  onBytes();
  const startMs = performance.now();
  for await (const chunk of response.body ?? []) {
    onBytes();
    if (into === undefined) chunks.push(chunk);
    else if (length + chunk.length <= into.length) into.set(chunk, length);
    else throw new Error(`the response exceeds the requested ${into.length} bytes`);
    length += chunk.length;
    if (into !== undefined) freeIfUnshared(chunk);
    if (length > MAX_BYTES) throw new Error(`the response exceeds ${MAX_BYTES} bytes`);
    // A response that only trickles counts as a timeout.
    const tookMs = performance.now() - startMs;
    if (tookMs > 30_000 + (length / SLOWEST_BYTES_PER_S) * 1000) throw new ResponseTimeoutError(tookMs);
  }
  const compressed = response.headers.has('content-encoding');
  const bodiless = response.body === null;
  if (!compressed && !bodiless && Number.isFinite(promised) && promised !== length) {
    throw Object.assign(new Error(`${length} bytes of ${promised}`), { code: 'ECONNRESET' });
  }
  return into?.subarray(0, length) ?? Buffer.concat(chunks, length);
}

class RefusedError extends Error {
  readonly passes: boolean;
  /** The S3 error code, or an empty string. */
  readonly reason: string;
  /** The bucket's actual region, if the request was refused because it was signed for another region. */
  readonly otherRegion: string | undefined;
  /** Whether new credentials might be accepted. */
  readonly mayBeStale: boolean;

  constructor({ status, headers, bytes }: S3Answer, method: string, signedRegion: string) {
    const text = new TextDecoder().decode(bytes.subarray(0, 4_096));
    const words = text
      .replace(/<[^>]*>/g, ' ')
      .replace(/\s+/g, ' ')
      .trim();
    super(`${status} ${words.slice(0, 200)}`.trim());
    this.reason = inside(text, 'Code') ?? '';
    this.passes = status >= 500 || status === 408 || status === 429 || RETRYABLE.test(text);
    const region = headers.get('x-amz-bucket-region') ?? /<Region>([^<]*)</.exec(text)?.[1] ?? '';
    const isElsewhere = [301, 307, 400].includes(status) && isRegion(region) && region !== signedRegion;
    this.otherRegion = isElsewhere ? region : undefined;
    // The answer to HEAD has no body that would name the reason.
    this.mayBeStale = STALE_CREDENTIALS.test(text) || (method === 'HEAD' && (status === 400 || status === 403));
  }
}

function retryReason(error: unknown): string | undefined {
  if (error instanceof HelioError) return undefined;
  if (error instanceof RefusedError) return error.passes ? whyOf(error) : undefined;
  // An invalid URL is permanent; any other fetch error is a network error.
  return error instanceof TypeError && foreignCode('fetch', error.message) === 'invalid-url' ? undefined : whyOf(error);
}

function whyOf(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  const { message, code } = (error.cause ?? {}) as { message?: string; code?: string };
  const cause = message || code;
  return cause === undefined ? error.message : `${error.message}: ${cause}`;
}
