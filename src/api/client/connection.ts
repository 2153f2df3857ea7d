/** HTTP requests to one host, repeated while the host or the network is briefly down. */
import type { IncomingMessage } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Address, addressOfUrl, networkRemedy, sendToHost } from '../../exchange/net/http-client.ts';
import { tryParseJson } from '../../util/attempt.ts';
import { backoffMs } from '../../util/backoff.ts';
import { ERROR_CODES, type ErrorCode, HelioError } from '../../util/errors.ts';
import { ProxyError } from '../../util/http/proxy-rules.ts';
import { readText } from '../../util/http/transport.ts';
import { isTransient } from '../schemas/upload-parts.ts';

/** Long enough for a restart or a failover of the server. */
const DEFAULT_RETRY_S = 120;
const IDLE_TIMEOUT_MS = 90_000;
const MAX_RESPONSE_BYTES = 64 * 2 ** 20;
/** Network errors that occur before any byte of the request is sent. */
const NOT_SENT = /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN)$/;
/** For a refusal that has no code of its own. */
const STATUS_CODES: Readonly<Record<number, ErrorCode>> = { 400: 'HELIO-1006', 404: 'HELIO-1005' };

export interface HostRequest {
  readonly method: 'GET' | 'POST' | 'PUT' | 'DELETE';
  /** Path and query. */
  readonly at: string;
  /** Bytes are sent as they are, and other values as JSON. */
  readonly body?: object | undefined;
  /** Whether the request may be repeated although the host may have received it. Default: only a GET. */
  readonly isIdempotent?: boolean;
  readonly retryS?: number | undefined;
  readonly idleTimeoutMs?: number;
  readonly signal?: AbortSignal | undefined;
}

export interface ConnectionOptions {
  /** https://HOST:PORT, with #fingerprint=… for a self-signed certificate. */
  readonly url: string;
  readonly token?: string | undefined;
  readonly retryS?: number | undefined;
  readonly onNotice?: ((sentence: string) => void) | undefined;
}

export class RequestError extends HelioError {
  /** The HTTP status, or 0 if there was no complete response. */
  readonly status: number;
  /** Whether the host has certainly not acted on the request. */
  readonly isUnsent: boolean;

  constructor(code: ErrorCode, what: string, remedy: string, status: number, isUnsent = status === 429) {
    super(code, what, remedy);
    this.status = status;
    this.isUnsent = isUnsent;
  }
}

export class Connection {
  readonly #options: ConnectionOptions;
  #address: Address | undefined;

  constructor(options: ConnectionOptions) {
    this.#options = options;
  }

  get origin(): string {
    return new URL(this.#options.url).origin;
  }

  notify(sentence: string): void {
    this.#options.onNotice?.(sentence);
  }

  /** @throws HelioError the host's error, or HELIO-4002 if the host stays unreachable */
  json<T>(request: HostRequest): Promise<T> {
    return this.retrying(request, () => this.jsonOnce<T>(request));
  }

  async jsonOnce<T>(request: HostRequest): Promise<T> {
    const response = await this.open(request);
    const body = tryParseJson(await this.#textOf(response));
    if (body !== undefined || response.statusCode === 204) return body as T;
    throw new HelioError('HELIO-4004', `${this.origin} did not answer with JSON.`, 'Check the address of the server.');
  }

  /** Repeats `attempt` after transient errors. The time limit starts again whenever `attempt` reports progress. */
  async retrying<T>(request: HostRequest, attempt: (onProgress: () => void) => Promise<T>): Promise<T> {
    const { method, isIdempotent = method === 'GET', signal } = request;
    const retryS = request.retryS ?? this.#options.retryS ?? DEFAULT_RETRY_S;
    let failures = 0;
    let sinceMs = 0;
    for (;;) {
      try {
        return await attempt(() => {
          failures = 0;
        });
      } catch (error) {
        signal?.throwIfAborted();
        if (!(error instanceof RequestError) || !isTransient(error.status)) throw error;
        if (!isIdempotent && !error.isUnsent)
          throw new HelioError(
            error.code,
            error.what,
            'The request may have taken effect. Check before you repeat it.',
          );
        if (failures === 0) sinceMs = performance.now();
        if (performance.now() - sinceMs >= retryS * 1000) throw error;
        if (failures === 0) this.notify(`${error.what} Trying again.`);
        await sleep(backoffMs(failures++, 500, 15_000), undefined, { signal });
      }
    }
  }

  /** Sends a request once. @returns a successful response, whose body is unread */
  async open({ method, at, body, idleTimeoutMs = IDLE_TIMEOUT_MS, signal }: HostRequest): Promise<IncomingMessage> {
    const address = await this.#resolve();
    const { token } = this.#options;
    const isBinary = body instanceof Uint8Array;
    const payload = isBinary ? body : Buffer.from(body === undefined ? '' : JSON.stringify(body));
    const type = isBinary ? 'application/octet-stream' : 'application/json';
    const headers = {
      ...(token === undefined ? {} : { authorization: `Bearer ${token}` }),
      ...(method === 'GET' ? {} : { 'content-type': type, 'content-length': payload.length }),
    };
    // A request that cannot be repeated must not meet a pooled connection that the host is just closing.
    const pool = method === 'GET' || method === 'PUT' ? {} : { agent: false };
    const options = { path: at, method, headers, timeout: idleTimeoutMs, signal, ...pool };
    const response = await sendToHost(address, options, payload).catch((error: Error) => {
      throw this.#networkError(error);
    });
    if (response.statusCode! < 300) return response;
    throw this.#refusal(response.statusCode!, await this.#textOf(response));
  }

  /** The body of a response. @throws RequestError if the connection breaks */
  async *chunksOf(response: IncomingMessage): AsyncGenerator<Buffer> {
    try {
      yield* response;
    } catch (error) {
      throw this.#networkError(error as Error);
    }
  }

  async #textOf(response: IncomingMessage): Promise<string> {
    const text = await readText(this.chunksOf(response), MAX_RESPONSE_BYTES);
    if (text !== undefined) return text;
    throw new HelioError('HELIO-4004', `The response of ${this.origin} is too large.`, 'Check the address.');
  }

  async #resolve(): Promise<Address> {
    try {
      this.#address ??= await addressOfUrl(this.#options.url, 'The address');
      return this.#address;
    } catch (error) {
      if (!(error instanceof HelioError) || error.code !== 'HELIO-4002') throw error;
      throw this.#networkError(error.cause as Error, true);
    }
  }

  #networkError(error: NodeJS.ErrnoException, isUnsent = error instanceof ProxyError): HelioError {
    const { code = '', message } = error;
    if (/CERT|UNABLE_TO_VERIFY/.test(code))
      return new HelioError(
        'HELIO-4003',
        `The certificate of ${this.origin} is not trusted (${message}).`,
        networkRemedy(error) ??
          "Use the operator's whole link, including `fingerprint=…`, and check this machine's clock.",
      );
    const what = `${this.origin} does not answer (${message || code}).`;
    const remedy = networkRemedy(error) ?? 'Check your connection, and try again.';
    return new RequestError('HELIO-4002', what, remedy, 0, isUnsent || NOT_SENT.test(code));
  }

  #refusal(status: number, text: string): RequestError {
    const problem: Readonly<Record<string, unknown>> = Object(tryParseJson(text));
    const field = (name: string): string | undefined => (typeof problem[name] === 'string' ? problem[name] : undefined);
    const what = field('detail') ?? `${this.origin} answered with HTTP status ${status}.`;
    if (status === 401)
      return new RequestError('HELIO-4003', what, 'Ask the operator for a new link: `heliotrope login LINK`.', status);
    const code = field('code') ?? '';
    const usual = isTransient(status) ? 'HELIO-4002' : (STATUS_CODES[status] ?? 'HELIO-4003');
    const remedy = field('remedy') ?? (isTransient(status) ? 'Try again later.' : "Ask the server's operator.");
    return new RequestError(Object.hasOwn(ERROR_CODES, code) ? (code as ErrorCode) : usual, what, remedy, status);
  }
}
