import type { IncomingMessage, ServerResponse } from 'node:http';
import { PieceFiles } from '../island/node/data/piece-files.ts';
import { DataRequests } from '../island/node/transport/data-requests.ts';
import type { Route } from '../island/transport/route-search.ts';
import { DATA_PATH, MAX_INDEX_BYTES, MAX_PACKED_BYTES } from '../protocol/delivery.ts';

const PIECE = /^pieces\/([0-9a-f]{64})$/;
/** Headers of an answer that are passed on. */
const PASSED = ['content-type', 'cache-control', 'etag', 'retry-after'];

export interface RelayDataOptions {
  readonly folder: string;
  /** How much of it is kept on the disk. */
  readonly mostBytes: number;
  /** By which path the coordinator knows the run. */
  readonly run: string;
  readonly routes: readonly Route[];
  readonly say: (sentence: string) => void;
}

/** The run's data for the islands of a region: each piece comes from the coordinator once, and is kept on the disk. */
export class RelayData {
  readonly #options: RelayDataOptions;
  readonly #pieces: PieceFiles;
  readonly #requests: DataRequests;
  /** Tokens of islands that are here: whoever shows another gets nothing. */
  readonly #tokens = new Set<string>();
  readonly #underWay = new Map<string, Promise<Answer>>();

  constructor(options: RelayDataOptions) {
    this.#options = options;
    this.#pieces = new PieceFiles(options.folder, options.mostBytes, options.say);
    this.#requests = new DataRequests(options.routes);
  }

  /** An island is here that the coordinator has given this token. @returns forgets it */
  offered(token: string): () => void {
    this.#tokens.add(token);
    return () => void this.#tokens.delete(token);
  }

  knows({ headers }: IncomingMessage): boolean {
    const token = /^Bearer (\S+)$/.exec(headers.authorization ?? '')?.[1];
    return token !== undefined && this.#tokens.has(token);
  }

  async answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const asked = request.url?.startsWith(`${DATA_PATH}/`) ? request.url.slice(DATA_PATH.length + 1) : undefined;
    if (asked === undefined || request.method !== 'GET' || !this.knows(request))
      return give(response, { status: asked === undefined ? 404 : 401, headers: {}, body: NOTHING });
    const hash = PIECE.exec(asked)?.[1];
    const kept = hash === undefined ? undefined : await this.#pieces.get(hash);
    if (kept !== undefined)
      return give(response, { status: 200, headers: { 'content-type': 'application/octet-stream' }, body: kept });
    const authorization = request.headers.authorization!;
    await this.#fetch(asked, hash, authorization).then(
      (answer) => give(response, answer),
      () => give(response, { status: 503, headers: { 'retry-after': '1' }, body: NOTHING }),
    );
  }

  /** Islands that want the same piece at once wait for one answer. */
  #fetch(asked: string, hash: string | undefined, authorization: string): Promise<Answer> {
    if (hash === undefined) return this.#ask(asked, authorization, MAX_INDEX_BYTES);
    const before = this.#underWay.get(hash);
    if (before !== undefined) return before;
    const fetching = this.#ask(asked, authorization, MAX_PACKED_BYTES)
      .then(async (answer) => {
        if (answer.status === 200) await this.#pieces.put(hash, answer.body);
        return answer;
      })
      .finally(() => this.#underWay.delete(hash));
    this.#underWay.set(hash, fetching);
    return fetching;
  }

  async #ask(asked: string, authorization: string, mostBytes: number): Promise<Answer> {
    const path = `${DATA_PATH.replace('/v1/', `/v1/runs/${this.#options.run}/coordinator/`)}/${asked}`;
    const answer = await this.#requests.get(path, { authorization });
    const headers = PASSED.flatMap((name) => {
      const value = answer.headers.get(name);
      return value === null ? [] : [[name, value] as const];
    });
    return { status: answer.status, headers: Object.fromEntries(headers), body: await bodyOf(answer, mostBytes) };
  }

  close(): void {
    this.#requests.close();
  }
}

interface Answer {
  readonly status: number;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Uint8Array;
}

const NOTHING = new Uint8Array(0);

function give(response: ServerResponse, { status, headers, body }: Answer): void {
  response.writeHead(status, { ...headers, 'content-length': body.length });
  response.end(body);
}

/** @throws Error when there is more of it than there can be */
async function bodyOf({ body }: Response, mostBytes: number): Promise<Uint8Array> {
  const parts: Uint8Array[] = [];
  let bytes = 0;
  for await (const part of (body ?? []) as AsyncIterable<Uint8Array>) {
    bytes += part.length;
    if (bytes > mostBytes) throw new Error(`an answer has more than ${mostBytes} bytes`);
    parts.push(part);
  }
  return Buffer.concat(parts);
}
