import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { inflateRawSync } from 'node:zlib';
import type { HubSource } from '../../exchange/protocol/base-offer.ts';
import { orUndefined } from '../../util/attempt.ts';
import type { DownloadOptions } from '../loading/web-files.ts';
import { HubClient, unusableModel } from './client.ts';
import { hubNameOf, parseHubName } from './names.ts';

/**
 * Reads a run's frozen base from the Hub, as byte ranges of the published files. The run's host names the model, so
 * no token is sent and no local copy is read: a host could otherwise have an island train on its owner's private model.
 */

/** Bytes per request. Each request has its own connection, so a few run at once. */
const REQUEST_BYTES = 2 ** 25;
const PARALLEL_REQUESTS = 4;
/** Attempts per request, which bridge about a minute without a connection. */
const TRIES = 8;
const MAX_HEADER_BYTES = 2 ** 24;

export interface BaseRangeOptions extends Pick<DownloadOptions, 'say' | 'ca' | 'down'> {
  readonly environment: NodeJS.ProcessEnv;
}

/**
 * The bytes of a base from the offset `from` on, in order. The caller verifies them.
 * @throws HelioError HELIO-3001 if the model is not public or differs from the host's; HELIO-4009 if a request fails
 */
export async function* readHubBase(
  source: HubSource,
  from: number,
  { environment, down, ...options }: BaseRangeOptions,
): AsyncGenerator<Uint8Array> {
  const name = hubNameOf(`hf://${source.model}`);
  if (name === undefined) throw unusableModel('of the run', 'has no valid Hub name', 'Tell the host.');
  const model = parseHubName(name);
  const anonymous = { HF_ENDPOINT: environment.HF_ENDPOINT, HF_HUB_DISABLE_IMPLICIT_TOKEN: '1' };
  const client = new HubClient(model, anonymous, options);
  await requireSameFiles(client, source);
  const header = headerBytes(source);
  const pending: Promise<Uint8Array>[] = from < header.length ? [Promise.resolve(header.subarray(from))] : [];
  for (const { file, start, end } of requestsOf(source, Math.max(0, from - header.length))) {
    const route = `${model.repo}/resolve/${encodeURIComponent(model.revision)}/${file.path}`;
    const limits = { range: { start, end, size: file.size }, mostBytes: end - start, tries: TRIES, down };
    const bytes = client.read(route, limits).then((response) => response.bytes);
    // A failure surfaces when the request's turn comes.
    bytes.catch(() => {});
    pending.push(bytes);
    if (pending.length >= PARALLEL_REQUESTS) yield await pending.shift()!;
  }
  for (const bytes of pending) yield await bytes;
}

/** A branch may have moved since the host's download. */
async function requireSameFiles(client: HubClient, { model, files, ranges }: HubSource): Promise<void> {
  const scratch = mkdtempSync(path.join(tmpdir(), 'heliotrope-hub-'));
  const listed = await client.list(scratch).finally(() => rmSync(scratch, { recursive: true, force: true }));
  const isListed = files.every(({ path: name, size, sha256 }) =>
    listed.some((each) => each.path === name && each.size === size && (sha256 ?? each.hash) === each.hash),
  );
  if (!isListed || ranges.some(([file, begin, bytes]) => begin + bytes > (files[file]?.size ?? -1)))
    throw unusableModel(model, "has other files on the Hub than on the run's host", 'Name a commit after the @.');
}

function headerBytes({ model, header, deflatedHeader }: HubSource): Uint8Array {
  const json =
    deflatedHeader === undefined
      ? Buffer.from(header)
      : orUndefined(() => inflateRawSync(Buffer.from(deflatedHeader, 'base64'), { maxOutputLength: MAX_HEADER_BYTES }));
  if (json === undefined) throw unusableModel(model, "has a damaged header in the host's offer", 'Tell the host.');
  const bytes = Buffer.concat([Buffer.alloc(8), json]);
  bytes.writeBigUInt64LE(BigInt(bytes.length - 8));
  return bytes;
}

/** Cuts the ranges into requests. @param skippedBytes how much of the ranges the caller has */
function* requestsOf({ files, ranges }: HubSource, skippedBytes: number) {
  let skip = skippedBytes;
  for (const [file, begin, bytes] of ranges) {
    for (let start = begin + skip; start < begin + bytes; start += REQUEST_BYTES)
      yield { file: files[file]!, start, end: Math.min(begin + bytes, start + REQUEST_BYTES) };
    skip = Math.max(0, skip - bytes);
  }
}
