import { randomBytes } from 'node:crypto';
import { appendFileSync } from 'node:fs';
import { z } from 'zod';
import type { Invitation } from '../../exchange/protocol/invitation.ts';
import { tryParseJson } from '../../util/attempt.ts';
import { explainSystemError } from '../../util/errors.ts';
import { damagedFile, readStoredText } from '../../util/json-file.ts';
import { findSecrets, secretFile } from './run-secrets.ts';

/** Each invitation is recorded so that it can be revoked before use. The coordinator knows only the used ones. */
export interface IssuedInvitation extends Pick<Invitation, 'id' | 'uses' | 'expiresAt'> {
  /** The CLI command that created the invitation. */
  readonly by: 'serve' | 'invite';
  /** The island for which it was created. */
  readonly name?: string | undefined;
  /** For paid islands, the probability that an update is verified by recomputation. */
  readonly checked?: number | undefined;
  /** Set if the market or a restore has ended the invitation's access. The coordinator applies it when it starts. */
  readonly isRevoked?: boolean | undefined;
  /** In the record of a restore: the start of the IDs of all invitations that are issued afterwards. */
  readonly validPrefix?: string | undefined;
}

const FILE = 'invitations.jsonl';
const issuedSchema = z.object({
  id: z.string(),
  uses: z.int(),
  expiresAt: z.number(),
  by: z.enum(['serve', 'invite']).default('invite'),
  name: z.string().optional(),
  checked: z.number().min(0).max(1).optional(),
  isRevoked: z.boolean().optional(),
  validPrefix: z.string().optional(),
});

/** @throws HelioError when it cannot be written */
export function recordInvitation(
  folder: string,
  { id, uses, expiresAt, by, name, checked, isRevoked, validPrefix }: IssuedInvitation,
): void {
  const file = secretFile(folder, FILE);
  try {
    appendFileSync(file, `${JSON.stringify({ id, uses, expiresAt, by, name, checked, isRevoked, validPrefix })}\n`, {
      mode: 0o600,
      flush: true,
    });
  } catch (error) {
    throw explainSystemError(error, `write ${file}`);
  }
}

/** Marks invitations as revoked. @throws HelioError when the file cannot be written */
export function recordRevoked(folder: string, ids: readonly string[]): void {
  const issued = issuedIn(folder);
  for (const id of ids) {
    const invitation: IssuedInvitation = issued.get(id) ?? { id, uses: 0, expiresAt: 0, by: 'invite' };
    if (invitation.isRevoked !== true) recordInvitation(folder, { ...invitation, isRevoked: true });
  }
}

const LINE_START = '{"id":';
const MAX_LINE_CHARS = 1_000;

/** A crash or a full disk leaves the start of a line, or zeros in its place. That invitation was never handed out. */
const isTorn = (line: string): boolean =>
  line.length <= MAX_LINE_CHARS && LINE_START.startsWith(line.replaceAll('\0', '').slice(0, LINE_START.length));

/**
 * The issued invitations by ID; none if the run's secrets are on another machine.
 * @throws DamagedFileError since a skipped line could readmit a revoked machine, or leave a paid island unverified
 */
export function issuedIn(folder: string): ReadonlyMap<string, IssuedInvitation> {
  const issued = recordsIn(folder);
  issued.delete(UNRECORDED);
  return issued;
}

function recordsIn(folder: string): Map<string, IssuedInvitation> {
  const issued = new Map<string, IssuedInvitation>();
  if (findSecrets(folder) === undefined) return issued;
  const file = secretFile(folder, FILE);
  // The next record is appended to a torn one, on the same line.
  for (const [i, line] of (readStoredText(file) ?? '').split('\n').entries())
    for (const record of line.split(/(?=\{"id":)/)) {
      const json = tryParseJson(record);
      const { data } = issuedSchema.safeParse(json);
      if (data !== undefined) issued.set(data.id, data);
      else if (json !== undefined || !isTorn(record) || record.endsWith('}'))
        throw damagedFile(
          file,
          `line ${i + 1} is not an invitation`,
          'Restore it from a backup, or delete that line. The work of an island that was invited by that line is then not verified.',
        );
    }
  return issued;
}

/**
 * The record that stands for all invitations which the file lacks. No invitation has this ID. It has `isRevoked` once
 * {@link revokeUnrecorded} has listed the used ones.
 */
const UNRECORDED = '*';

/** For a run that was restored from a backup: its key has signed later invitations, whose uses and revocations are lost. */
export function refuseUnrecorded(folder: string): void {
  if (findSecrets(folder) === undefined) return;
  const validPrefix = randomBytes(4).toString('hex');
  recordInvitation(folder, { id: UNRECORDED, uses: 0, expiresAt: 0, by: 'invite', validPrefix });
}

/** The start of a new invitation's ID. It keeps an invitation to a restored run valid if a failover loses its record. */
export const idPrefixIn = (folder: string): string => recordsIn(folder).get(UNRECORDED)?.validPrefix ?? '';

const isSince = ({ validPrefix }: IssuedInvitation, id: string): boolean =>
  validPrefix !== undefined && id.startsWith(validPrefix);

/**
 * At a run's first start after a restore, revokes the access of islands that the host approved without an invitation.
 * @param used the IDs with which the run's islands have joined
 */
export function revokeUnrecorded(folder: string, used: readonly string[]): void {
  const records = recordsIn(folder);
  const restore = records.get(UNRECORDED);
  if (restore === undefined || restore.isRevoked === true) return;
  recordRevoked(folder, [...new Set(used.filter((id) => !records.has(id) && !isSince(restore, id)))]);
  recordInvitation(folder, { ...restore, isRevoked: true });
}

/** @returns a test of whether an invitation, given by its ID, was issued before the run's last restore */
export function voidedByRestore(folder: string): (id: string) => boolean {
  const restore = recordsIn(folder).get(UNRECORDED);
  return (id) => restore !== undefined && !isSince(restore, id);
}

/** The link that `serve` prints is valid for thirty days, and is renewed during the last ten. */
const LIFETIME_S = 30 * 86_400;
const RENEW_S = 10 * 86_400;

/** The invitation that `serve` prints. It is reused while valid, so that a restart prints the same link. */
export function defaultInvitation(
  folder: string,
  revoked: Readonly<Record<string, true>>,
  newId: () => string,
  nowS: number,
): IssuedInvitation {
  const before = [...issuedIn(folder).values()].findLast(
    ({ id, by, expiresAt, isRevoked }) =>
      by === 'serve' && isRevoked !== true && !Object.hasOwn(revoked, id) && expiresAt > nowS + RENEW_S,
  );
  if (before !== undefined) return before;
  const made = { id: newId(), uses: 1_000_000, expiresAt: Math.floor(nowS) + LIFETIME_S, by: 'serve' } as const;
  recordInvitation(folder, made);
  return made;
}
