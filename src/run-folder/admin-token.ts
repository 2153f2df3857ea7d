import { createHmac, randomBytes } from 'node:crypto';
import { existsSync, readFileSync, rmSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import path from 'node:path';
import { addressOfRequest } from '../net/request-address.ts';
import { isSameSecret } from '../util/constant-time.ts';
import { writeFileAtomic } from '../util/files.ts';
import { readIdentifier } from '../util/json-file.ts';
import { ADMIN_TOKEN_PATTERN, LOCAL_TOKEN_PREFIX, missingSecrets, secretFile } from './run-secrets.ts';

/**
 * Checks a run's operator token.
 *
 * The token is stored with the run's secrets. Scripts written for version 0.2.0 read `run.admin` in the run folder, and
 * a symbolic link would leak the token because `zip -r` and `scp -r` follow links. While the run is hosted, that file
 * therefore holds a derived token that is accepted only from the host's machine, and only while the file exists.
 */

const PROXY_HEADERS = ['forwarded', 'via', 'x-forwarded-for', 'x-real-ip'] as const;

const localFile = (folder: string): string => path.join(folder, 'run.admin');
const localTokenOf = (token: string): string =>
  LOCAL_TOKEN_PREFIX + createHmac('sha256', token).update('same-machine token').digest('base64url');

/** The run's operator token. @throws HelioError HELIO-3001 if it is missing or damaged */
export function readAdminToken(folder: string): string {
  const remedy = 'Delete it and resume the run, which creates a new token.';
  const token = readIdentifier(secretFile(folder, 'run.admin'), ADMIN_TOKEN_PATTERN, remedy);
  if (token === undefined) throw missingSecrets(folder, 'run.admin');
  return token;
}

/** Writes the same-machine token into the run folder. */
export function writeLocalToken(folder: string): void {
  const token = adminTokenOf(folder);
  // If the secrets could not be moved, the folder holds the real token, which must not be overwritten.
  if (secretFile(folder, 'run.admin') !== localFile(folder))
    writeFileAtomic(localFile(folder), localTokenOf(token), 0o600);
}

export function removeLocalToken(folder: string): void {
  try {
    if (readFileSync(localFile(folder), 'utf8').startsWith(LOCAL_TOKEN_PREFIX)) rmSync(localFile(folder));
  } catch {
    // The file or the folder does not exist.
  }
}

/** Whether `token` makes the sender of `request` the operator of the run in `folder`. */
export function isAdminToken(folder: string, token: string, request: IncomingMessage | undefined): boolean {
  try {
    const known = readAdminToken(folder);
    if (isSameSecret(token, known)) return true;
    if (request === undefined || !isFromThisMachine(request)) return false;
    return isSameSecret(token, localTokenOf(known)) && isSameSecret(token, readFileSync(localFile(folder), 'utf8'));
  } catch {
    return false;
  }
}

function isFromThisMachine(request: IncomingMessage): boolean {
  if (PROXY_HEADERS.some((header) => request.headers[header] !== undefined)) return false;
  const address = addressOfRequest(request);
  return address === request.socket.localAddress || /^(::1$|(::ffff:)?127\.)/.test(address);
}

/** The operator token for the run's HTTP API. It is created on first use and stored with the run's secrets. */
export function adminTokenOf(folder: string): string {
  const file = secretFile(folder, 'run.admin');
  if (!existsSync(file)) writeFileAtomic(file, randomBytes(24).toString('base64url'), 0o600);
  return readAdminToken(folder);
}
