import type { IncomingMessage, ServerResponse } from 'node:http';
import { PieceFiles } from '../../island/node/data/piece-files.ts';
import { DataRequests } from '../../island/node/transport/data-requests.ts';
import type { Route } from '../../island/transport/route-search.ts';
import { DATA_PATH, MAX_INDEX_BYTES, MAX_PACKED_BYTES } from '../protocol/delivery.ts';

const PIECE = /^pieces\/([0-9a-f]{64})$/;
const FORWARDED_HEADERS = ['content-type', 'cache-control', 'etag', 'retry-after'];

export interface RelayDataOptions {
  readonly folder: string;
  readonly mostBytes: number;
  /** The run's name in the coordinator's URL paths. */
  readonly run: string;
  readonly routes: readonly Route[];
  readonly say: (sentence: string) => void;
}

/** A caching proxy for the run's data. It downloads each piece from the coordinator once for all its islands. */
export class RelayData {
  readonly #options: RelayDataOptions;
  readonly #pieces: PieceFiles;
  readonly #requests: DataRequests;
  /** Data tokens of the connected islands. Any other token is refused. */
  readonly #tokens = new Set<string>();
  readonly #inFlight = new Map<string, Promise<BufferedResponse>>();

  constructor(options: RelayDataOptions) {
    this.#options = options;
    this.#pieces = new PieceFiles(options.folder, options.mostBytes, options.say);
    this.#requests = new DataRequests(options.routes);
  }

  /** Registers the token that the coordinator gave a connected island. @returns a function that removes it */
  offered(token: string): () => void {
    this.#tokens.add(token);
    return () => void this.#tokens.delete(token);
  }

  knows({ headers }: IncomingMessage): boolean {
    const token = /^Bearer (\S+)$/.exec(headers.authorization ?? '')?.[1];
    return token !== undefined && this.#tokens.has(token);
  }

  async answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const route = request.url?.startsWith(`${DATA_PATH}/`) ? request.url.slice(DATA_PATH.length + 1) : undefined;
    if (route === undefined || request.method !== 'GET' || !this.knows(request))
      return respond(response, { status: route === undefined ? 404 : 401, headers: {}, body: EMPTY_BODY });
    const hash = PIECE.exec(route)?.[1];
    const cached = hash === undefined ? undefined : await this.#pieces.get(hash);
    if (cached !== undefined)
      return respond(response, { status: 200, headers: { 'content-type': 'application/octet-stream' }, body: cached });
    const authorization = request.headers.authorization!;
    await this.#fetch(route, hash, authorization).then(
      (answer) => respond(response, answer),
      () => respond(response, { status: 503, headers: { 'retry-after': '1' }, body: EMPTY_BODY }),
    );
  }

  /** Concurrent requests for the same piece share one download. */
  #fetch(route: string, hash: string | undefined, authorization: string): Promise<BufferedResponse> {
    if (hash === undefined) return this.#forward(route, authorization, MAX_INDEX_BYTES);
    const before = this.#inFlight.get(hash);
    if (before !== undefined) return before;
    const fetching = this.#forward(route, authorization, MAX_PACKED_BYTES)
      .then(async (answer) => {
        if (answer.status === 200) await this.#pieces.put(hash, answer.body);
        return answer;
      })
      .finally(() => this.#inFlight.delete(hash));
    this.#inFlight.set(hash, fetching);
    return fetching;
  }

  async #forward(route: string, authorization: string, mostBytes: number): Promise<BufferedResponse> {
    const path = `${DATA_PATH.replace('/v1/', `/v1/runs/${this.#options.run}/coordinator/`)}/${route}`;
    const answer = await this.#requests.get(path, { authorization });
    const headers = FORWARDED_HEADERS.flatMap((name) => {
      const value = answer.headers.get(name);
      return value === null ? [] : [[name, value] as const];
    });
    return { status: answer.status, headers: Object.fromEntries(headers), body: await bodyOf(answer, mostBytes) };
  }

  close(): void {
    this.#requests.close();
  }
}

interface BufferedResponse {
  readonly status: number;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Uint8Array;
}

const EMPTY_BODY = new Uint8Array(0);

function respond(response: ServerResponse, { status, headers, body }: BufferedResponse): void {
  response.writeHead(status, { ...headers, 'content-length': body.length });
  response.end(body);
}

/** @throws Error when the body exceeds `maxBytes` */
async function bodyOf({ body }: Response, mostBytes: number): Promise<Uint8Array> {
  const parts: Uint8Array[] = [];
  let bytes = 0;
  for await (const part of (body ?? []) as AsyncIterable<Uint8Array>) {
    bytes += part.length;
    if (bytes > mostBytes) throw new Error(`a response has more than ${mostBytes} bytes`);
    parts.push(part);
  }
  return Buffer.concat(parts);
}
