import { existsSync } from 'node:fs';
import path from 'node:path';
import { type Identity, KEY_PATTERN } from '../../exchange/protocol/identity.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { readIdentifier, unlessDamaged } from '../../util/json-file.ts';
import { loadOrCreateIdentity } from '../config/identity-file.ts';
import { findSecrets, missingSecrets, secretFile } from './run-secrets.ts';

/** The public half of a run's key stays in the run folder, so that receipts can be verified without the secrets. */
const publicKeyFile = (folder: string): string => path.join(folder, 'run.pub');

const recordedPublicKey = (folder: string): string | undefined =>
  readIdentifier(
    publicKeyFile(folder),
    KEY_PATTERN,
    'Restore it from a backup, or resume the run on the machine that has its keys.',
  );

/** Signs invitations and receipts. Created on first use and never replaced: if lost or damaged, throws HELIO-3001. */
export async function runKeyOf(folder: string): Promise<Identity> {
  const file = secretFile(folder, 'run.key');
  if (existsSync(publicKeyFile(folder)) && !existsSync(file)) throw missingSecrets(folder, 'run.key');
  const identity = await loadOrCreateIdentity(file);
  const isSeparate = file !== path.join(folder, 'run.key');
  const recorded = unlessDamaged(() => recordedPublicKey(folder));
  if (isSeparate && recorded !== identity.publicKey) writeFileAtomic(publicKeyFile(folder), `${identity.publicKey}\n`);
  return identity;
}

/** The run's public key. Also works for a folder whose secrets are on another machine. */
export async function runPublicKeyOf(folder: string): Promise<string> {
  const hasKey = findSecrets(folder) !== undefined && existsSync(secretFile(folder, 'run.key'));
  return (hasKey ? undefined : recordedPublicKey(folder)) ?? (await runKeyOf(folder)).publicKey;
}
