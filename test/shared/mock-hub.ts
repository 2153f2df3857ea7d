import { createHash } from 'node:crypto';
import { once } from 'node:events';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { createServer, type Server } from 'node:https';
import type { AddressInfo } from 'node:net';
import { json, text } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import { crc32 } from 'node:zlib';
import { generate } from 'selfsigned';
import type { Payload } from '../../src/exchange/protocol/frame.ts';

/**
 * A mock of the Hugging Face Hub on a loopback port. It serves one public model, and accepts multipart Git LFS uploads,
 * of which it keeps only checksums.
 */

const PIECE_BYTES = 2 ** 20;
export const PART_BYTES = 2 ** 26;

function* piecesOf(file: Payload, begin = 0, end = file.length): Generator<Uint8Array> {
  for (let at = begin; at < end; at += PIECE_BYTES) yield file.subarray(at, Math.min(end, at + PIECE_BYTES));
}

export class MockHub {
  readonly certificate: string;
  /** Bytes of weights that were downloaded, and the number of those requests that carried a token. */
  sentBytes = 0;
  requestsWithToken = 0;
  /** The CRC-32 of each part, for each large file of the last commit. */
  readonly committed = new Map<string, readonly number[]>();
  readonly #parts = new Map<string, number[]>();
  readonly #server: Server;
  readonly #model: string;
  readonly #files: ReadonlyMap<string, Payload>;
  #listing: readonly object[] | undefined;

  private constructor(model: string, files: ReadonlyMap<string, Payload>, key: string, cert: string) {
    this.#model = model;
    this.#files = files;
    this.certificate = cert;
    this.#server = createServer({ key, cert, requestTimeout: 0 }, (request, response) => {
      this.#answer(request, response).catch(() => response.destroy());
    });
  }

  static async start(model: string, files: ReadonlyMap<string, Payload>): Promise<MockHub> {
    const { private: key, cert } = await generate([{ name: 'commonName', value: 'localhost' }], {
      extensions: [{ name: 'subjectAltName', altNames: [{ type: 2, value: 'localhost' }] }],
    });
    const hub = new MockHub(model, files, key, cert);
    await once(hub.#server.listen(0, 'localhost'), 'listening');
    return hub;
  }

  get endpoint(): string {
    return `https://localhost:${(this.#server.address() as AddressInfo).port}`;
  }

  /** The model's file list. The first call hashes all files. */
  listing(): readonly object[] {
    this.#listing ??= [...this.#files].map(([path, file]) => {
      const isLarge = path.endsWith('.safetensors');
      const hash = isLarge ? createHash('sha256') : createHash('sha1').update(`blob ${file.length}\0`);
      for (const piece of piecesOf(file)) hash.update(piece);
      const oid = hash.digest('hex');
      return { type: 'file', path, size: file.length, oid, ...(isLarge && { lfs: { oid } }) };
    });
    return this.#listing;
  }

  close(): void {
    this.#server.close().closeAllConnections();
  }

  async #answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const route = new URL(request.url!, this.endpoint).pathname;
    const name = route.replace(`/${this.#model}/resolve/main/`, '');
    if (this.#files.has(name)) return this.#download(name, request, response);
    const body = route === `/api/models/${this.#model}/tree/main` ? this.listing() : await this.#upload(route, request);
    response.writeHead(body === undefined ? 404 : 200, { 'content-type': 'application/json', etag: 'part' });
    response.end(JSON.stringify(body ?? { error: 'not found' }));
  }

  async #download(name: string, { headers }: IncomingMessage, response: ServerResponse): Promise<void> {
    const file = this.#files.get(name)!;
    const [, first, last] = /^bytes=(\d+)-(\d*)$/.exec(headers.range ?? '') ?? [];
    const [begin, end] = [Number(first ?? 0), last ? Number(last) + 1 : file.length];
    if (name.endsWith('.safetensors')) this.sentBytes += end - begin;
    if (headers.authorization !== undefined) this.requestsWithToken++;
    const range = first === undefined ? {} : { 'content-range': `bytes ${begin}-${end - 1}/${file.length}` };
    response.writeHead(first === undefined ? 200 : 206, { 'content-length': end - begin, ...range });
    await pipeline(piecesOf(file, begin, end), response);
  }

  /** @returns the response's body; undefined for an unknown route, such as a repository that does not exist yet */
  async #upload(route: string, request: IncomingMessage): Promise<object | undefined> {
    const [, oid, part] = /^\/lfs\/(\w+)(?:\/(\d+))?$/.exec(route) ?? [];
    if (part !== undefined) {
      let sum = 0;
      for await (const piece of request) sum = crc32(piece as Buffer, sum);
      this.#parts.get(oid!)![Number(part)] = sum;
    }
    if (oid !== undefined) return {};
    if (route === '/api/repos/create') return { url: this.endpoint, id: '1' };
    if (route.endsWith('/preupload/main')) {
      const { files } = (await json(request)) as { files: { path: string }[] };
      return {
        files: files.map(({ path }) => ({ path, uploadMode: /\.safetensors$/.test(path) ? 'lfs' : 'regular' })),
      };
    }
    if (route.endsWith('/objects/batch')) {
      const { objects } = (await json(request)) as { objects: { oid: string; size: number }[] };
      return { transfer: 'multipart', objects: objects.map((each) => this.#beginUpload(each.oid, each.size)) };
    }
    if (!route.endsWith('/commit/main')) return undefined;
    this.committed.clear();
    for (const line of (await text(request)).split('\n')) {
      const { key, value } = JSON.parse(line) as { key: string; value: { path: string; oid: string } };
      if (key === 'lfsFile') this.committed.set(value.path, this.#parts.get(value.oid) ?? []);
    }
    return { commitOid: 'a'.repeat(40), commitUrl: this.endpoint };
  }

  #beginUpload(oid: string, size: number): object {
    this.#parts.set(oid, []);
    const href = `${this.endpoint}/lfs/${oid}`;
    const parts = Array.from({ length: Math.ceil(size / PART_BYTES) }, (_, i) => [i + 1, `${href}/${i}`]);
    return {
      oid,
      size,
      actions: { upload: { href, header: { chunk_size: `${PART_BYTES}`, ...Object.fromEntries(parts) } } },
    };
  }
}
