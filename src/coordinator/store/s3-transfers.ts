import { HelioError } from '../../util/errors.ts';
import { type DirectTransfers, PIECE_BYTES } from './blobs.ts';
import { inside, type S3Client, textOf } from './s3-client.ts';

const UPLOAD_NAME = /^[\w-][\w.-]{0,199}$/;
/** One listing returns 1,000 keys. */
const MAX_PAGES = 10_000;
/** Unclaimed uploads only waste space, so their listing does not wait out a long outage. */
const LIST_MS = 20_000;

/** Presigned URLs (Signature Version 4) of a run's objects. Uploads have a folder of their own, beside the blobs. */
export class S3Transfers implements DirectTransfers {
  readonly #client: S3Client;
  readonly #blobs: string;
  readonly #incoming: string;

  /** @param blobs @param incoming key prefixes */
  constructor(client: S3Client, blobs: string, incoming: string) {
    this.#client = client;
    this.#blobs = blobs;
    this.#incoming = incoming;
  }

  downloadUrl(hash: string, validS: number): Promise<string> {
    return this.#client.presign('GET', `/${this.#blobs}${hash}`, validS);
  }

  async uploadUrl(name: string, bytes: number, validS: number): Promise<string> {
    return this.#client.presign('PUT', this.#at(name), validS, { 'content-length': String(bytes) });
  }

  async readUpload(name: string, bytes: number): Promise<Uint8Array<ArrayBuffer> | undefined> {
    const whole = new Uint8Array(bytes);
    for (let at = 0; at < bytes; at += PIECE_BYTES) {
      const end = Math.min(bytes, at + PIECE_BYTES);
      const headers = { range: `bytes=${at}-${end - 1}` };
      const into = whole.subarray(at, end);
      const answer = await this.#client.request({
        method: 'GET',
        at: this.#at(name),
        headers,
        into,
        accepts: [404, 416],
      });
      const total = Number(answer.headers.get('content-range')?.split('/')[1] ?? answer.bytes.length);
      if (answer.status >= 400 || total !== bytes || answer.bytes.length !== end - at) return undefined;
    }
    return whole;
  }

  async deleteUpload(name: string): Promise<void> {
    await this.#client.request({ method: 'DELETE', at: this.#at(name), accepts: [404] });
  }

  async deleteUploads(olderThanMs: number): Promise<void> {
    const query = new URLSearchParams({ 'list-type': '2', prefix: this.#incoming });
    for (let page = 0; page < MAX_PAGES; page++) {
      const text = textOf(await this.#client.request({ method: 'GET', at: `?${query}` }, { forMs: LIST_MS }));
      for (const [, object = ''] of text.matchAll(/<Contents>(.*?)<\/Contents>/gs)) {
        const name = inside(object, 'Key')?.slice(this.#incoming.length) ?? '';
        const isOld = olderThanMs === 0 || Date.now() - Date.parse(inside(object, 'LastModified') ?? '') > olderThanMs;
        if (isOld && UPLOAD_NAME.test(name)) await this.deleteUpload(name);
      }
      const token = inside(text, 'NextContinuationToken');
      if (token === undefined) return;
      query.set('continuation-token', token);
    }
  }

  #at(name: string): string {
    if (UPLOAD_NAME.test(name)) return `/${this.#incoming}${name}`;
    throw new HelioError(
      'HELIO-3006',
      `${JSON.stringify(name.slice(0, 80))} is not the name of an upload.`,
      'Use at most 200 letters, digits, dots, dashes and underscores.',
    );
  }
}
