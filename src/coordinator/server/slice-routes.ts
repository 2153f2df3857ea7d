import { createHmac, randomBytes, timingSafeEqual } from 'node:crypto';
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { BandwidthLimiter } from '../../exchange/net/bandwidth-limiter.ts';
import type { RequestHandler } from '../../exchange/net/listener.ts';
import { PIECE_BYTES } from '../../exchange/protocol/hash.ts';
import { MAX_SLICE_REQUESTS, SLICES_PATH } from '../../exchange/protocol/slices.ts';
import { freeIfUnshared, freeNow } from '../../util/floats.ts';
import type { SliceLink } from './slice-link.ts';

/** The permissions of the URLs of one upload or download. */
export type Grant = {
  readonly link: SliceLink;
  /** The exact size of a slice. */
  bytesOf(slice: number): number;
  isExpired(): boolean;
} & (
  | {
      readonly method: 'PUT';
      /** Reports the bytes of a slice that have arrived so far; 0 if its request has failed. */
      arriving(slice: number, bytes: number): void;
      /** Resolves once the bytes are validated, or ignored. They are then freed. */
      put(slice: number, bytes: Uint8Array<ArrayBuffer>): Promise<void>;
    }
  | {
      readonly method: 'GET';
      /** `isCopy` lets the bytes be freed once they are sent. */
      get(slice: number): Promise<{ readonly bytes: Uint8Array; readonly isCopy: boolean }>;
    }
);

/** The URLs of a grant, which are valid until it is revoked. */
export interface GrantedUrls {
  urlOf(slice: number): string;
  revoke(): void;
}

interface OpenGrant {
  readonly grant: Grant;
  readonly responses: Set<ServerResponse>;
  /** Complete transfers, by slice. */
  readonly uses: Map<number, number>;
}

export interface SliceRoutesOptions {
  readonly run: string;
  readonly up: BandwidthLimiter | undefined;
  /** Lifts a connection's limits on time and size. */
  readonly expectBody: (socket: Socket) => void;
}

const ROUTE = new RegExp(`^${SLICES_PATH}/(\\d{1,15})/(\\d{1,4})/([A-Za-z0-9_-]{22})$`);
const IDLE_TIMEOUT_MS = 120_000;
/** An island repeats a complete transfer only if the response was lost or damaged. */
const MAX_USES = 8;

/** Moves slices through the host's own port. Each URL is signed for one slice of one grant. */
export class SliceRoutes {
  readonly #options: SliceRoutesOptions;
  /** Grants end with their connection, so the key need not outlast the process. */
  readonly #key = randomBytes(32);
  readonly #grants = new Map<number, OpenGrant>();
  #issued = 0;

  constructor(options: SliceRoutesOptions) {
    this.#options = options;
  }

  grant(grant: Grant): GrantedUrls {
    const id = this.#issued++;
    const responses = new Set<ServerResponse>();
    this.#grants.set(id, { grant, responses, uses: new Map() });
    // Several runs can share a port, so the path names the run.
    const path = SLICES_PATH.replace('/v1/', `/v1/runs/${this.#options.run}/coordinator/`);
    return {
      urlOf: (slice) => `${path}/${id}/${slice}/${this.#signatureOf(id, slice)}`,
      revoke: () => {
        this.#grants.delete(id);
        for (const response of responses) response.destroy();
      },
    };
  }

  /** Whether this process has issued the request's URL. */
  knows(request: IncomingMessage): boolean {
    return this.#targetOf(request) !== undefined;
  }

  /** @param others handles the requests that are not for a slice */
  orElse(others: RequestHandler): RequestHandler {
    return (request, response) =>
      request.url?.startsWith(`${SLICES_PATH}/`) === true ? this.#answer(request, response) : others(request, response);
  }

  async #answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const target = this.#targetOf(request);
    if (target === undefined) return refuse(response, 404, 'This host has not issued that URL.');
    const [open, { slice }] = [this.#grants.get(target.id), target];
    const uses = open?.uses.get(slice) ?? 0;
    if (open === undefined || uses >= MAX_USES) return refuse(response, 410, 'This transfer is over.');
    const { grant, responses } = open;
    if (grant.isExpired()) return refuse(response, 403, 'This URL has expired.');
    const [{ link }, bytes] = [grant, grant.bytesOf(slice)];
    if (request.method !== grant.method) return refuse(response, 405, `This URL is for ${grant.method} requests.`);
    if (grant.method === 'PUT' && request.headers['content-length'] !== String(bytes))
      return refuse(response, 400, `Slice ${slice} needs the header Content-Length: ${bytes}.`);
    if (link.requests >= MAX_SLICE_REQUESTS) return refuse(response, 429, 'Too many concurrent requests.');
    this.#options.expectBody(request.socket);
    response.setTimeout(IDLE_TIMEOUT_MS, () => response.destroy());
    responses.add(response);
    link.requests++;
    const free = await link.memory[grant.method].reserve(bytes);
    try {
      if (request.socket.destroyed) return;
      const isComplete = await (grant.method === 'PUT'
        ? this.#receive(grant, slice, request, response)
        : this.#send(grant, slice, response));
      if (isComplete) open.uses.set(slice, (open.uses.get(slice) ?? 0) + 1);
    } finally {
      free();
      link.requests--;
      responses.delete(response);
    }
  }

  async #receive(
    grant: Grant & { readonly method: 'PUT' },
    slice: number,
    request: IncomingMessage,
    response: ServerResponse,
  ): Promise<boolean> {
    const bytes = new Uint8Array(grant.bytesOf(slice));
    let received = 0;
    const ended = grant.link.receiving();
    try {
      for await (const part of request as AsyncIterable<Buffer>) {
        bytes.set(part, received);
        received += part.length;
        grant.link.came(part.length);
        grant.arriving(slice, received);
        freeIfUnshared(part);
      }
    } catch {
      // The connection broke, and the island sends the slice again.
    }
    ended();
    if (received < bytes.length) {
      grant.arriving(slice, 0);
      return false;
    }
    // The response waits for the validation, so that an island cannot upload faster than the workers take slices.
    await grant.put(slice, bytes);
    freeNow(bytes);
    if (!response.destroyed) response.writeHead(204).end();
    return true;
  }

  async #send(grant: Grant & { readonly method: 'GET' }, slice: number, response: ServerResponse): Promise<boolean> {
    const { up } = this.#options;
    const found = await grant.get(slice).catch((error: unknown) => {
      // A slice is released when its grant is revoked.
      if (!response.destroyed) throw error;
    });
    if (found === undefined || response.destroyed) return false;
    const { bytes, isCopy } = found;
    response.writeHead(200, {
      'content-type': 'application/octet-stream',
      'content-length': bytes.length,
      'cache-control': 'no-store',
    });
    for (let at = 0; at < bytes.length;) {
      const piece = bytes.subarray(at, at + (up?.pieceBytes ?? PIECE_BYTES));
      at += piece.length;
      await up?.turn(piece.length);
      if (response.destroyed) return false;
      grant.link.sentBytes += piece.length;
      if (!response.write(piece)) await drained(response);
    }
    // After a failed write, the socket may still refer to the bytes.
    response.end(() => isCopy && !response.req.socket.destroyed && freeIfUnshared(bytes));
    return true;
  }

  #targetOf({ url = '' }: IncomingMessage): { readonly id: number; readonly slice: number } | undefined {
    const [, id, slice, signature] = ROUTE.exec(url) ?? [];
    if (signature === undefined) return undefined;
    const target = { id: Number(id), slice: Number(slice) };
    const expected = this.#signatureOf(target.id, target.slice);
    return timingSafeEqual(Buffer.from(signature), Buffer.from(expected)) ? target : undefined;
  }

  #signatureOf(id: number, slice: number): string {
    return createHmac('sha256', this.#key).update(`${id}/${slice}`).digest('base64url').slice(0, 22);
  }
}

/** Resolves when a response can take more bytes, or is closed. */
const drained = (response: ServerResponse): Promise<void> =>
  new Promise((resolve) => {
    const done = (): void => {
      response.off('drain', done).off('close', done);
      resolve();
    };
    response.on('drain', done).on('close', done);
  });

/** Closes the connection, because the request's body is not read. */
function refuse(response: ServerResponse, status: number, error: string): void {
  const retry = status === 429 ? { 'retry-after': '1' } : {};
  response.writeHead(status, { 'content-type': 'application/json', connection: 'close', ...retry });
  response.end(`${JSON.stringify({ error })}\n`);
}
