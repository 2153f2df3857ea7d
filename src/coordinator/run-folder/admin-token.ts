import { randomBytes } from 'node:crypto';
import { existsSync } from 'node:fs';
import { orUndefined } from '../../util/attempt.ts';
import { isSameSecret } from '../../util/constant-time.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { readIdentifier } from '../../util/json-file.ts';
import { ADMIN_TOKEN_PATTERN, missingSecrets, secretFile } from './run-secrets.ts';

/** The run's operator token. @throws HelioError HELIO-3001 if it is missing or damaged */
export function readAdminToken(folder: string): string {
  const remedy = 'Delete it and resume the run, which creates a new token.';
  const token = readIdentifier(secretFile(folder, 'run.admin'), ADMIN_TOKEN_PATTERN, remedy);
  if (token === undefined) throw missingSecrets(folder, 'run.admin');
  return token;
}

/** Whether `token` is the operator token of the run in `folder`. */
export const isAdminToken = (folder: string, token: string): boolean =>
  orUndefined(() => isSameSecret(token, readAdminToken(folder))) === true;

/** The operator token for the run's HTTP API. It is created on first use and stored with the run's secrets. */
export function adminTokenOf(folder: string): string {
  const file = secretFile(folder, 'run.admin');
  if (!existsSync(file)) writeFileAtomic(file, randomBytes(24).toString('base64url'), 0o600);
  return readAdminToken(folder);
}
