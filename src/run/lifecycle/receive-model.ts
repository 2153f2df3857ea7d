import { createHash } from 'node:crypto';
import { open, rm, statfs } from 'node:fs/promises';
import type { IncomingMessage } from 'node:http';
import path from 'node:path';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { bytes } from '../../util/format.ts';

/** Reads a model that an island sends into a file: bounded, and checked against its hash. */

/** More than any model has, and share of the free disk that one may take: the run's checkpoints come beside it. */
const MOST_BYTES = 2 ** 42;
const DISK_SHARE = 0.5;
/** Who sends less than this in a minute has stopped, or never meant to send it: others wait for their turn. */
const LEAST_BYTES_A_MINUTE = 2 ** 20;
const MINUTE_MS = 60_000;

/** What was refused, as HTTP has it. */
export class Refused extends HelioError {
  readonly status: number;
  readonly retryAfterS: number | undefined;

  constructor(status: number, code: HelioError['code'], what: string, remedy: string, retryAfterS?: number) {
    super(code, what, remedy);
    this.status = status;
    this.retryAfterS = retryAfterS;
  }
}

/** What a request says that it will send. */
export interface Announced {
  readonly length: number;
  /** SHA-256 of all of it. */
  readonly digest: Buffer;
}

/** `Repr-Digest` (RFC 9530) among whatever other digests there are. */
const DIGEST = /(?:^|,)\s*sha-256=:([A-Za-z0-9+/]{43}=):/;

/** @throws Refused with 411, 413 or 400, before anything was read */
export async function announcedOf({ headers }: IncomingMessage, folder: string): Promise<Announced> {
  const length = Number(headers['content-length'] ?? Number.NaN);
  if (!Number.isSafeInteger(length))
    throw new Refused(411, 'HELIO-4004', 'The request does not say how long the model is.', 'Send content-length.');
  const { bavail, bsize } = await statfs(folder);
  const most = Math.min(MOST_BYTES, DISK_SHARE * bavail * bsize);
  if (length > most)
    throw new Refused(
      413,
      'HELIO-4004',
      `The model has ${bytes(length)}, and this host takes ${bytes(most)} at most.`,
      'Ask the host for a larger disk, or give a smaller model.',
    );
  const digest = DIGEST.exec(String(headers['repr-digest'] ?? ''))?.[1];
  if (digest === undefined)
    throw new Refused(
      400,
      'HELIO-4004',
      'The request does not say what the hash of the model is.',
      'Send Repr-Digest: sha-256=:BASE64: (RFC 9530).',
    );
  return { length, digest: Buffer.from(digest, 'base64') };
}

/**
 * Writes what comes into `file`, which is there only when it is whole.
 *
 * @throws Refused with 400 when the hash is another, 507 when the disk is full; whatever broke the connection
 */
export async function receiveModel(request: IncomingMessage, { digest }: Announced, file: string): Promise<void> {
  const hash = createHash('sha256');
  let [received, before] = [0, 0];
  const watch = setInterval(() => {
    if (received - before < LEAST_BYTES_A_MINUTE) request.destroy(new Error('the model came too slowly'));
    before = received;
  }, MINUTE_MS);
  try {
    const handle = await open(file, 'w', 0o600);
    try {
      // Whatever goes wrong here can still be answered.
      for await (const chunk of request.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>) {
        hash.update(chunk);
        received += chunk.length;
        for (let at = 0; at < chunk.length; ) at += (await handle.write(chunk, at)).bytesWritten;
      }
      await handle.sync();
    } finally {
      await handle.close();
    }
    if (!hash.digest().equals(digest))
      throw new Refused(400, 'HELIO-3001', 'The model was damaged on its way: its hash is another.', 'Send it again.');
  } catch (error) {
    await rm(file, { force: true });
    if (typeof (error as NodeJS.ErrnoException).syscall !== 'string' || request.destroyed) throw error;
    const { code, what, remedy } = explainSystemError(error, `keep the model in ${path.basename(path.dirname(file))}`);
    throw new Refused(507, code, what, remedy);
  } finally {
    clearInterval(watch);
  }
}
