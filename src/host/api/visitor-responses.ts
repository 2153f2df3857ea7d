/** The responses with which a route sends a file to a visitor without a token. */

import type { ServerResponse } from 'node:http';
import { RESPONSE_ALREADY_SENT } from '@hono/node-server/utils/response';
import type { Context } from 'hono';
import { attachmentNamed } from '../../api/schemas/download-name.ts';
import { answerRange } from '../downloads/tar-archive.ts';
import type { VisitorDownloads } from '../public/visitor-downloads.ts';
import { addressOf, incomingOf } from './guard.ts';
import { problem } from './problem.ts';
import { ERROR_RESPONSES } from './routes.ts';

export const DOWNLOAD_RESPONSES = {
  200: { description: 'The archive.' },
  206: { description: 'The part that the Range header names.' },
  ...ERROR_RESPONSES,
} as const;

export interface VisitorFile {
  readonly name: string;
  readonly type: string;
  readonly content: {
    readonly bytes: number;
    readonly etag: string;
    read(begin: number, end: number): AsyncIterable<Uint8Array>;
  };
  /** Ends the transfer. */
  readonly withdrawn?: AbortSignal | undefined;
}

export const outgoingOf = (c: Context): ServerResponse => (c.env as { readonly outgoing: ServerResponse }).outgoing;

/** Answers with `respond` if a download slot is free, and otherwise with status 429. */
export async function inDownloadSlot(
  c: Context,
  downloads: VisitorDownloads,
  respond: () => Promise<Response>,
): Promise<Response> {
  const response = await downloads.inSlot(addressOf(c), respond);
  if (response !== undefined) return response;
  c.header('retry-after', '60');
  return problem(c, 429, 'Too many downloads are in progress.', { remedy: 'Try again in a few minutes.' });
}

/** Streams the file, or the requested range of it. */
export async function sendFile(
  c: Context,
  downloads: VisitorDownloads,
  { name, type, content, withdrawn }: VisitorFile,
): Promise<Response> {
  const { status, begin, end, headers: range } = answerRange(content, (header) => c.req.header(header));
  const headers = {
    ...range,
    'content-type': type,
    'content-disposition': attachmentNamed(name),
    'x-content-type-options': 'nosniff',
  };
  if (c.req.method === 'HEAD' || status === 416) return c.body(null, status, headers);
  const response = outgoingOf(c);
  await downloads.during(incomingOf(c)!, response, () =>
    downloads.send(content.read(begin, end), response.writeHead(status, headers), withdrawn),
  );
  return RESPONSE_ALREADY_SENT;
}
