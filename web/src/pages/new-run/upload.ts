/** Uploads that continue after a lost connection, a restart of the host, or a reload of the page. */
import { sha256 } from '@noble/hashes/sha2.js';
import { bytesToHex, utf8ToBytes } from '@noble/hashes/utils.js';
import { type PartResult, sendInParts, type UploadProgress } from '../../../../src/api/schemas/upload-parts.ts';
import { ApiError, queryOf, request } from '../../data/api.ts';
import { type ChosenFile, problemOf } from './client.ts';

const PARALLEL_UPLOADS = 4;
const HASH_CHUNK_BYTES = 2 ** 22;
/** A part that takes longer is sent again at half the size. */
const PART_TIMEOUT_MS = 120_000;

export interface UploadStatus {
  /** A file is hashed before its first part is sent. */
  hashedBytes: number;
  sentBytes: number;
  isRetrying: boolean;
}

/** Uploads files, and stops at the first refusal. @param status is updated in place @throws ApiError */
export async function uploadAll(
  files: readonly ChosenFile[],
  status: UploadStatus,
  signal: AbortSignal,
): Promise<void> {
  const waiting = files.toReversed();
  const failed = new AbortController();
  const either = AbortSignal.any([signal, failed.signal]);
  const work = async (): Promise<void> => {
    for (let next = waiting.pop(); next !== undefined; next = waiting.pop()) await upload(next, status, either);
  };
  await Promise.all(Array.from({ length: PARALLEL_UPLOADS }, () => work().catch((error) => failed.abort(error))));
  if (either.aborted) throw either.reason;
}

async function upload(chosen: ChosenFile, status: UploadStatus, signal: AbortSignal): Promise<void> {
  const { file, path } = chosen;
  const hash = sha256.create();
  for (let offset = 0; offset < file.size; offset += HASH_CHUNK_BYTES) {
    signal.throwIfAborted();
    const chunk = await read(chosen, offset, HASH_CHUNK_BYTES);
    hash.update(chunk);
    status.hashedBytes += chunk.length;
  }
  const query = { path, bytes: file.size, sha256: bytesToHex(hash.digest()) };
  let counted = 0;
  await sendInParts({
    bytes: file.size,
    signal,
    read: (offset, length) => read(chosen, offset, length),
    send: (offset, part) => sendPart(`/v1/files/parts${queryOf({ ...query, offset })}`, part, signal),
    onProgress: (receivedBytes) => {
      status.sentBytes += receivedBytes - counted;
      status.isRetrying = false;
      counted = receivedBytes;
    },
    onRetry: () => {
      status.isRetrying = true;
    },
  }).catch((error: Error) => {
    throw error instanceof ApiError || signal.aborted ? error : new ApiError(problemOf(error.message, ''));
  });
}

async function read({ file, path }: ChosenFile, offset: number, length: number): Promise<Uint8Array> {
  try {
    return new Uint8Array(await file.slice(offset, offset + length).arrayBuffer());
  } catch {
    throw new ApiError(problemOf(`${path} was changed or moved, or cannot be read.`, 'Choose it again.'));
  }
}

async function sendPart(url: string, part: Uint8Array, signal: AbortSignal): Promise<PartResult> {
  try {
    const response = await request(url, {
      method: 'PUT',
      headers: { 'content-type': 'application/octet-stream' },
      body: part as Uint8Array<ArrayBuffer>,
      signal: AbortSignal.any([signal, AbortSignal.timeout(PART_TIMEOUT_MS)]),
    });
    return { progress: (await response.json()) as UploadProgress };
  } catch (error) {
    return { status: error instanceof ApiError ? error.problem.status : 0, error: error as Error };
  }
}

/** Identifies a choice of files, so that choosing them again continues their upload under the same name. */
export function signatureOf(files: readonly ChosenFile[]): string {
  const lines = files.map(({ file, path }) => `${path} ${file.size} ${file.lastModified}`);
  return bytesToHex(sha256(utf8ToBytes(lines.sort().join('\n'))));
}

/** The signatures of the uploads that this browser has begun and not finished, as pairs with their names. */
export type Unfinished = readonly (readonly [name: string, signature: string])[];

export function loadUnfinished(folder: string): Unfinished {
  try {
    return JSON.parse(localStorage.getItem(`uploads ${folder}`) ?? '[]') as Unfinished;
  } catch {
    return [];
  }
}

export function saveUnfinished(folder: string, unfinished: Unfinished): void {
  try {
    localStorage.setItem(`uploads ${folder}`, JSON.stringify(unfinished));
  } catch {
    // Without storage, the list lasts as long as the page.
  }
}
