import { createHash } from 'node:crypto';
import { open, rm, statfs } from 'node:fs/promises';
import type { IncomingMessage } from 'node:http';
import path from 'node:path';
import { Refused } from '../../../host/listener/refused.ts';
import { explainSystemError } from '../../../util/errors.ts';
import { freeIfUnshared } from '../../../util/floats.ts';
import { bytes } from '../../../util/format.ts';

/** Streams an uploaded model to a file, with limits on size and speed and a hash check. */

/** Upload limits: an absolute size, and a share of the free disk space, which the run's checkpoints also need. */
const MAX_MODEL_BYTES = 2 ** 42;
const DISK_SHARE = 0.5;
/** A slower upload is treated as stalled and aborted, because it blocks other islands. */
const MIN_BYTES_PER_MINUTE = 2 ** 20;
const MINUTE_MS = 60_000;

export interface DeclaredUpload {
  readonly length: number;
  /** SHA-256 of the whole body. */
  readonly digest: Buffer;
}

/** Extracts the SHA-256 value from a `Repr-Digest` header (RFC 9530). */
const DIGEST = /(?:^|,)\s*sha-256=:([A-Za-z0-9+/]{43}=):/;

/** @throws Refused with 411, 413 or 400, before the body is read */
export async function declaredUploadOf({ headers }: IncomingMessage, folder: string): Promise<DeclaredUpload> {
  const length = Number(headers['content-length'] ?? Number.NaN);
  if (!Number.isSafeInteger(length))
    throw new Refused(411, 'HELIO-4004', "The request does not declare the model's size.", 'Send content-length.');
  const { bavail, bsize } = await statfs(folder);
  const maxBytes = Math.min(MAX_MODEL_BYTES, DISK_SHARE * bavail * bsize);
  if (length > maxBytes)
    throw new Refused(
      413,
      'HELIO-4004',
      `The model is ${bytes(length)}, but this host accepts at most ${bytes(maxBytes)}.`,
      "Ask the host's operator for more disk space, or upload a smaller model.",
    );
  const digest = DIGEST.exec(String(headers['repr-digest'] ?? ''))?.[1];
  if (digest === undefined)
    throw new Refused(
      400,
      'HELIO-4004',
      "The request does not declare the model's hash.",
      'Send Repr-Digest: sha-256=:BASE64: (RFC 9530).',
    );
  return { length, digest: Buffer.from(digest, 'base64') };
}

/**
 * Writes the request body to `file`, and deletes the file if the upload fails.
 * @throws Refused with 400 on a hash mismatch, or 507 if the disk is full; or the connection's error
 */
export async function receiveModel(request: IncomingMessage, { digest }: DeclaredUpload, file: string): Promise<void> {
  const hash = createHash('sha256');
  let [received, before] = [0, 0];
  const watch = setInterval(() => {
    if (received - before < MIN_BYTES_PER_MINUTE) request.destroy(new Error('the model upload was too slow'));
    before = received;
  }, MINUTE_MS);
  try {
    const handle = await open(file, 'w', 0o600);
    try {
      // Keep the request open on error, so that a response can still be sent.
      for await (const chunk of request.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>) {
        hash.update(chunk);
        received += chunk.length;
        for (let at = 0; at < chunk.length;) at += (await handle.write(chunk, at)).bytesWritten;
        freeIfUnshared(chunk);
      }
      await handle.sync();
    } finally {
      await handle.close();
    }
    if (!hash.digest().equals(digest))
      throw new Refused(
        400,
        'HELIO-3001',
        'The model was damaged in transit: its hash does not match.',
        'Send it again.',
      );
  } catch (error) {
    await rm(file, { force: true });
    if (typeof (error as NodeJS.ErrnoException).syscall !== 'string' || request.destroyed) throw error;
    const { code, what, remedy } = explainSystemError(error, `store the model in ${path.basename(path.dirname(file))}`);
    throw new Refused(507, code, what, remedy);
  } finally {
    clearInterval(watch);
  }
}
