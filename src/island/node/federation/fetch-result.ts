import { createWriteStream, rmSync, statfsSync } from 'node:fs';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import type { BandwidthLimiter } from '../../../exchange/net/bandwidth-limiter.ts';
import type { Identity } from '../../../exchange/protocol/identity.ts';
import {
  EARLIER_MODEL,
  inEarlierModel,
  type ResultList,
  resultAuthorization,
  resultListSchema,
  resultPath,
} from '../../../exchange/protocol/result.ts';
import { explainSystemError, HelioError } from '../../../util/errors.ts';
import { makeFolder } from '../../../util/files.ts';
import { renamePath } from '../../../util/platform/files.ts';
import type { Route } from '../../transport/route-search.ts';
import { DataRequests } from '../transport/data-requests.ts';

export interface FetchResultOptions {
  readonly routes: readonly Route[];
  /** The run's id, and its name in URL paths. */
  readonly run: string;
  readonly name: string;
  readonly identity: Identity;
  /** The folder to create. An existing one is replaced once the download is complete. */
  readonly out: string;
  /** How long to retry while the host responds that the run has not ended. */
  readonly patienceS: number;
  readonly signal: AbortSignal;
  readonly down?: BandwidthLimiter | undefined;
  /** Called before each request is sent, for the audit log. */
  readonly onRequest?: ((path: string, authorization: string) => void) | undefined;
}

const RETRY_MS = 500;
/** Attempts per route when connections fail. */
const ATTEMPTS = 3;
const MAX_JSON_BYTES = 2 ** 21;
const problemSchema = z.object({ detail: z.string().max(500), remedy: z.string().max(500) });

/**
 * Downloads the result of a finished run, atomically.
 * @returns the files' paths within the folder
 * @throws HelioError HELIO-4002 if the host is unreachable, HELIO-4003 if it refuses, HELIO-4004 if its file list is
 * invalid, HELIO-3002 to 3004 if the files cannot be written
 */
export async function fetchResult(options: FetchResultOptions): Promise<readonly string[]> {
  let failure: unknown;
  for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
    if (attempt > 0) await sleep(RETRY_MS);
    for (const route of options.routes) {
      options.signal.throwIfAborted();
      const requests = new DataRequests([route], options.down);
      const close = (): void => requests.close();
      options.signal.addEventListener('abort', close);
      try {
        return await download(requests, options);
      } catch (error) {
        if (error instanceof HelioError) throw error;
        failure = error;
      } finally {
        options.signal.removeEventListener('abort', close);
        close();
      }
    }
  }
  throw new HelioError(
    'HELIO-4002',
    `The result of ${options.name} could not be downloaded (${failure instanceof Error ? failure.message : failure}).`,
    `Ask its host to serve it again (\`heliotrope serve --resume ${options.name} --linger 24h\`), or to send it (\`heliotrope runs share ${options.name}\`).`,
    { cause: failure },
  );
}

async function download(requests: DataRequests, options: FetchResultOptions): Promise<readonly string[]> {
  const { data: list } = resultListSchema.safeParse(await readJson(await get(requests, options)));
  if (list === undefined)
    throw new HelioError('HELIO-4004', "The host's list of result files is not valid.", 'Nothing was saved.');
  const earlier = (list.earlierModel ?? []).map(({ name, bytes }) => ({ name: inEarlierModel(name), bytes }));
  // The host may exit once it has sent the last of `list.files`.
  const files = [...earlier, ...list.files];
  const part = onDisk(options.out, () => createPart(options.out, files));
  try {
    if (earlier.length > 0) onDisk(options.out, () => makeFolder(path.join(part, EARLIER_MODEL)));
    for (const { name, bytes } of files) await save(await get(requests, options, name), part, name, bytes);
    onDisk(options.out, () => {
      rmSync(options.out, { recursive: true, force: true });
      renamePath(part, options.out);
    });
    return files.map(({ name }) => name);
  } finally {
    rmSync(part, { recursive: true, force: true });
  }
}

function onDisk<T>(place: string, work: () => T): T {
  try {
    return work();
  } catch (error) {
    throw explainSystemError(error, `write ${place}`);
  }
}

/** Creates a temporary folder beside `out`, after checking the free space. */
function createPart(out: string, files: ResultList['files']): string {
  const parent = path.dirname(path.resolve(out));
  makeFolder(parent);
  const { bavail, bsize } = statfsSync(parent);
  const bytes = files.reduce((sum, file) => sum + file.bytes, 0);
  if (bytes > bavail * bsize)
    throw new HelioError(
      'HELIO-3002',
      `The result needs ${bytes} bytes, but ${parent} has only ${bavail * bsize} free.`,
      'Free some space, then: `heliotrope site fetch LINK`.',
    );
  const part = `${path.resolve(out)}.${process.pid}.tmp`;
  makeFolder(part);
  return part;
}

async function get(requests: DataRequests, options: FetchResultOptions, file?: string): Promise<Response> {
  const at = resultPath(options.name, file);
  const untilMs = performance.now() + 1000 * options.patienceS;
  for (;;) {
    const authorization = await resultAuthorization(options.identity, options.run, Date.now() / 1000);
    options.onRequest?.(at, authorization);
    const response = await requests.get(at, { authorization });
    if (response.status === 200) return response;
    const { data: problem } = problemSchema.safeParse(await readJson(response));
    if ([429, 503].includes(response.status) && performance.now() < untilMs)
      await sleep(RETRY_MS, undefined, { signal: options.signal });
    // An error in another format comes from a relay or proxy, so the next route may reach the host.
    else if (problem === undefined) throw new Error(`HTTP ${response.status}`);
    else throw new HelioError('HELIO-4003', `The host answers: ${problem.detail}`, problem.remedy);
  }
}

async function* limited(response: Response, maxBytes: number): AsyncGenerator<Uint8Array> {
  let bytes = 0;
  for await (const chunk of response.body ?? []) {
    bytes += chunk.length;
    if (bytes > maxBytes) throw new Error('the response is longer than announced');
    yield chunk;
  }
}

async function readJson(response: Response): Promise<unknown> {
  const body = await text(limited(response, MAX_JSON_BYTES));
  try {
    return JSON.parse(body);
  } catch {
    return undefined;
  }
}

async function save(response: Response, folder: string, name: string, bytes: number): Promise<void> {
  const file = createWriteStream(path.join(folder, name));
  await pipeline(limited(response, bytes), file).catch((error: NodeJS.ErrnoException) => {
    throw /^(ENOSPC|EDQUOT|EACCES|EROFS)$/.test(error.code ?? '') ? explainSystemError(error, `write ${name}`) : error;
  });
  if (file.bytesWritten !== bytes) throw new Error(`${name} has ${file.bytesWritten} of ${bytes} bytes`);
}
