/** The client side of `PUT /v1/files/parts`, shared by the dashboard and the Node client. It imports no Node module. */
import { backoffMs } from '../../util/backoff.ts';

/** Shown before any data leave the tenant's machine. */
export const DATA_NOTICE =
  "The server's operator, and the providers whose machines train the job, can read your data and the trained model.";

/** Below nginx's default `client_max_body_size` of 1 MiB. */
export const MAX_PART_BYTES = 1_000_000;
const MIN_PART_BYTES = 16_000;
/** Small, because the first part is wasted if the host already has it. */
const FIRST_PART_BYTES = 125_000;
/** Attempts without progress. With the backoff, they take about ten minutes. */
const MAX_ATTEMPTS = 25;

export interface UploadProgress {
  /** The offset of the next part. */
  readonly receivedBytes: number;
  /** Whether the file is stored, and has the announced hash. */
  readonly isComplete: boolean;
}

/** A failure has the status 0 if there was no response. */
export type PartResult = { readonly progress: UploadProgress } | { readonly status: number; readonly error: Error };

export interface PartUpload {
  readonly bytes: number;
  readonly read: (offset: number, length: number) => Promise<Uint8Array>;
  readonly send: (offset: number, part: Uint8Array) => Promise<PartResult>;
  readonly onProgress?: ((receivedBytes: number) => void) | undefined;
  readonly onRetry?: ((error: Error) => void) | undefined;
  readonly signal?: AbortSignal | undefined;
  /** Replaces the timer between attempts. */
  readonly wait?: (delayMs: number) => Promise<void>;
}

/** Whether a request may succeed if it is repeated. The status 0 means no response. */
export const isTransient = (status: number): boolean => [0, 408, 429, 502, 503, 504].includes(status);

/**
 * Sends a file from where the host's copy ends. Parts shrink if a proxy refuses them or the link drops them.
 * @throws the error of a refused part, or of the last attempt
 */
export async function sendInParts(upload: PartUpload): Promise<void> {
  const { bytes, read, send, onProgress, onRetry, signal, wait = (delayMs) => sleep(delayMs, signal) } = upload;
  let offset = 0;
  let limitBytes = MAX_PART_BYTES;
  let partBytes = FIRST_PART_BYTES;
  let attempts = 0;
  let stalledAttempts = 0;
  for (;;) {
    signal?.throwIfAborted();
    const length = Math.min(partBytes, bytes - offset);
    const result = await send(offset, await read(offset, length));
    const halved = Math.max(MIN_PART_BYTES, Math.floor(length / 2));
    if ('progress' in result) {
      // The host may have lost its parts, as in a failover.
      if (result.progress.receivedBytes <= offset) stalledAttempts++;
      offset = result.progress.receivedBytes;
      onProgress?.(offset);
      if (result.progress.isComplete) return;
      attempts = 0;
      partBytes = Math.min(limitBytes, 2 * partBytes);
      if (stalledAttempts >= MAX_ATTEMPTS)
        throw new Error('The upload makes no progress. A load balancer must send all its parts to the same host.');
    } else if (result.status === 413 && length > MIN_PART_BYTES) {
      limitBytes = halved;
      partBytes = halved;
    } else {
      signal?.throwIfAborted();
      if (!isTransient(result.status) || ++attempts >= MAX_ATTEMPTS) throw result.error;
      if (result.status === 0 || result.status === 408) partBytes = halved;
      if (result.status !== 429) onRetry?.(result.error);
      await wait(backoffMs(attempts - 1, 500, 30_000));
    }
  }
}

/** Resolves early if the signal is aborted. */
function sleep(delayMs: number, signal: AbortSignal | undefined): Promise<void> {
  return new Promise((resolve) => {
    const done = (): void => {
      clearTimeout(timer);
      signal?.removeEventListener('abort', done);
      resolve();
    };
    const timer = setTimeout(done, delayMs);
    signal?.addEventListener('abort', done);
  });
}
