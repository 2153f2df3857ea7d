import { randomBytes } from 'node:crypto';
import { cpSync, existsSync, mkdirSync, readdirSync, realpathSync, rmSync, statSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { makeFolder, writeFileAtomic } from '../../util/files.ts';
import { readRecord, readStoredText, unlessDamaged } from '../../util/json-file.ts';
import { REMOVE_FOLDER, renamePath, unlockBeforeMove } from '../../util/platform/files.ts';

/**
 * Keeps a run's secrets out of its folder, so that sending or zipping the folder does not leak them.
 *
 * They are in `.secrets/ID/` next to the folder, on the same volume, because containers and services persist nothing
 * else. The folder's `secrets.json` holds the random ID. (`run.id` is unsuitable: islands know it, and an imported
 * archive chooses it.) A folder without `secrets.json` holds its own secrets, as in version 0.2.0.
 */

const SECRETS_FOLDER = '.secrets';
const POINTER_FILE = 'secrets.json';
const RUN_SECRETS = [
  'run.key',
  'run.admin',
  'tls.key.pem',
  'invitations.jsonl',
  'members.json',
  'store-credentials.json',
] as const;

/** A secret file, by the path that it would have inside the run folder. */
export type SecretName = (typeof RUN_SECRETS)[number] | `islands/${string}/island.key`;
export const isRunSecret = (name: string): name is (typeof RUN_SECRETS)[number] =>
  RUN_SECRETS.some((each) => each === name);

/** Marks a `run.admin` that a killed host of up to 0.7.0 has left in the run folder. It is not the run's token. */
const LOCAL_TOKEN_PREFIX = 'local.';
export const ADMIN_TOKEN_PATTERN = /^[!-~]{32,}$/;

const pointerSchema = z.object({
  id: z.string().regex(/^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$/),
  /** The run folder's parent when it was last hosted. Used to find the secrets after a move on the same machine. */
  runs: z.string(),
});
type Pointer = z.output<typeof pointerSchema>;

/** @throws HelioError HELIO-3001 when the file is damaged */
const readPointer = (folder: string): Pointer | undefined =>
  readRecord(
    path.join(folder, POINTER_FILE),
    pointerSchema,
    `The run's keys cannot be found without it. Restore it from a backup, or write {"id": "ID", "runs": ""} with the name of the run's folder in ${SECRETS_FOLDER}/.`,
  );

const parentOf = (folder: string): string => path.dirname(realpathSync(folder));
const secretsIn = (runs: string, id: string): string => path.join(runs, SECRETS_FOLDER, id);
const locate = (folder: string, { id, runs }: Pointer): string | undefined =>
  [parentOf(folder), runs]
    .filter((parent) => path.isAbsolute(parent))
    .map((parent) => secretsIn(parent, id))
    .find((place) => existsSync(place));

/** The folder that holds a run's secrets; undefined when they are not on this machine. */
export function findSecrets(folder: string): string | undefined {
  const pointer = readPointer(folder);
  return pointer === undefined ? folder : locate(folder, pointer);
}

/** The error for a run whose secrets folder, or one file in it, is missing. */
export function missingSecrets(folder: string, name = ''): HelioError {
  const id = readPointer(folder)?.id ?? 'ID';
  const expected = findSecrets(folder) ?? secretsIn(parentOf(folder), id);
  return new HelioError(
    'HELIO-3001',
    `The keys of the run in ${folder} are missing: ${path.join(expected, name)} does not exist or is not readable.`,
    `The model and reports are intact. To resume with the same invitations, copy ${SECRETS_FOLDER}/${id} from the runs folder that the run came from. ` +
      `To resume with new keys: \`heliotrope runs export ${folder}\`, then \`heliotrope runs import\` the file.`,
  );
}

/**
 * The path of one of a run's secrets. A file still inside the run folder takes precedence, because it has not been
 * moved yet.
 * @throws HelioError HELIO-3001 if the run's secrets are not on this machine
 */
export function secretFile(folder: string, name: SecretName): string {
  if (isInFolder(folder, name)) return path.join(folder, name);
  const secrets = findSecrets(folder);
  if (secrets === undefined) throw missingSecrets(folder);
  return path.join(secrets, name);
}

function isInFolder(folder: string, name: SecretName): boolean {
  const file = path.join(folder, name);
  if (name !== 'run.admin') return existsSync(file);
  const token = unlessDamaged(() => readStoredText(file))?.trim();
  if (token === undefined || token.startsWith(LOCAL_TOKEN_PREFIX)) return false;
  // A damaged same-machine token must not replace the real one.
  return ADMIN_TOKEN_PATTERN.test(token) || !existsSync(path.join(folder, POINTER_FILE));
}

export function secretsInFolder(folder: string): readonly SecretName[] {
  const islands = path.join(folder, 'islands');
  const names = existsSync(islands) ? readdirSync(islands) : [];
  return [...RUN_SECRETS, ...names.map((name) => `islands/${name}/island.key` as const)].filter((name) =>
    isInFolder(folder, name),
  );
}

/**
 * Gives a run folder its own secrets folder beside it, and moves any secrets there. The caller holds the run's
 * lock. It can be interrupted at any point: {@link secretFile} finds each file before and after its move.
 *
 * @param ifMissing `recreate` when the caller is about to restore the secrets from elsewhere
 * @returns the secrets folder
 * @throws HelioError HELIO-3001 when the secrets are missing, HELIO-3002 to 3004 when they cannot be moved
 */
export function separateSecrets(folder: string, ifMissing: 'fail' | 'recreate' = 'fail'): string {
  const pointer = readPointer(folder);
  const found = pointer && locate(folder, pointer);
  if (pointer !== undefined && found === undefined && ifMissing === 'fail') throw missingSecrets(folder);
  const runs = parentOf(folder);
  // The parent of a mount point may be a container's temporary file system, where the keys would be lost.
  if (statSync(runs).dev !== statSync(folder).dev)
    throw new HelioError(
      'HELIO-3004',
      `${folder} is a mount point, so keys beside it might not persist.`,
      'Mount the runs folder instead.',
    );
  try {
    // A copied or moved run folder gets its own copy, so that changing or removing one run never affects another.
    const isOwn = pointer !== undefined && found === secretsIn(runs, pointer.id) && !isShared(folder, pointer.id);
    const id = isOwn ? pointer.id : createSecrets(folder, found);
    if (id !== pointer?.id || runs !== pointer.runs)
      writeFileAtomic(path.join(folder, POINTER_FILE), `${JSON.stringify({ id, runs }, null, 2)}\n`);
    const secrets = secretsIn(runs, id);
    for (const name of secretsInFolder(folder)) moveSecret(path.join(folder, name), path.join(secrets, name));
    return secrets;
  } catch (error) {
    throw explainSystemError(error, `store the run's keys in ${path.join(runs, SECRETS_FOLDER)}`);
  }
}

/** @returns the ID of a new secrets folder */
function createSecrets(folder: string, copyOf: string | undefined): string {
  const name = path.basename(realpathSync(folder)).replace(/[^A-Za-z0-9-]/g, '');
  const id = `${name.replace(/^-+/, '').slice(0, 64) || 'run'}-${randomBytes(8).toString('hex')}`;
  const secrets = secretsIn(parentOf(folder), id);
  mkdirSync(secrets, { recursive: true, mode: 0o700 });
  const ignore = path.join(path.dirname(secrets), '.gitignore');
  if (!existsSync(ignore)) writeFileAtomic(ignore, '*\n');
  if (copyOf !== undefined) cpSync(copyOf, secrets, { recursive: true });
  return id;
}

/** Moves a secret file. If `to` exists (an older version created new keys at `from`), it is backed up first. */
function moveSecret(from: string, to: string): void {
  makeFolder(path.dirname(to));
  if (existsSync(to)) renamePath(to, `${to}.replaced-${randomBytes(4).toString('hex')}`);
  renamePath(from, to);
}

/** Whether a sibling folder refers to the same secrets. */
function isShared(folder: string, id: string): boolean {
  const own = realpathSync(folder);
  return readdirSync(path.dirname(own), { withFileTypes: true }).some((entry) => {
    const other = path.join(path.dirname(own), entry.name);
    try {
      return entry.isDirectory() && other !== own && readPointer(other)?.id === id;
    } catch {
      return false;
    }
  });
}

/**
 * Deletes a run folder, and its secrets unless a copy of the folder still uses them.
 * @param unlock releases the folder's lock, which the caller holds
 */
export function removeRunFolder(folder: string, unlock: () => void = () => {}): void {
  const pointer = readPointer(folder);
  const secrets = pointer && !isShared(folder, pointer.id) ? secretsIn(parentOf(folder), pointer.id) : undefined;
  unlockBeforeMove(unlock);
  rmSync(path.join(folder, 'run.yaml'), REMOVE_FOLDER);
  rmSync(folder, REMOVE_FOLDER);
  if (secrets !== undefined) rmSync(secrets, { recursive: true, force: true });
}

/**
 * {@link separateSecrets} for a resumed run, which still works if its secrets cannot be moved.
 * @returns a notice for the operator, if there is one
 * @throws HelioError HELIO-3001 if the secrets are missing
 */
export function separateSecretsOnResume(folder: string): string | undefined {
  const hadSecrets = secretsInFolder(folder).length > 0;
  try {
    const secrets = separateSecrets(folder);
    return hadSecrets ? `The run's keys were moved out of its folder, to ${secrets}. Back up both.` : undefined;
  } catch (error) {
    if (!(error instanceof HelioError) || error.code === 'HELIO-3001') throw error;
    if (findSecrets(folder) !== folder && secretsInFolder(folder).length === 0) return undefined;
    return `The run's private keys stay in ${folder}: do not share that folder. ${error.message}`;
  }
}
