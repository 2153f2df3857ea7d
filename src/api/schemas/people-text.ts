/** Limits and texts about people that the server, the CLI and the dashboard share. Loads no schema. */
import { csvRow } from '../../util/csv.ts';
import { integer } from '../../util/format.ts';

export const MAX_PEOPLE = 2_000;
export const MAX_CLASS_LIST_BYTES = 2_000_000;
/** NIST SP 800-63B asks for this length where a password is the only factor. */
export const MIN_PASSWORD_CHARS = 15;

export const CREDIT_LABELS = {
  grant: 'Added',
  correction: 'Taken back',
  budget: 'Reserved for a job',
  refund: 'Refund from a job',
} as const;
export const ACTION_LABELS = { create: 'new', update: 'changed', keep: 'unchanged', error: 'to correct' } as const;

/** @example importSummary(rows) // "27 new, 1 unchanged" */
export function importSummary(rows: readonly { readonly action: string }[]): string {
  return Object.entries(ACTION_LABELS)
    .map(([action, label]) => ({ label, total: rows.filter((row) => row.action === action).length }))
    .filter(({ total }) => total > 0)
    .map(({ label, total }) => `${integer(total)} ${label}`)
    .join(', ');
}

type Invitation = Readonly<
  Record<'displayName' | 'name' | 'group' | 'email' | 'link', string | null> & { expiresAtS: number }
>;

/** A table for a mail merge, which is also a valid class list. Excel needs the byte order mark to read UTF-8. */
export function invitationsCsv(invitations: readonly Invitation[]): string {
  const header = ['Name', 'Account', 'Group', 'Email', 'Link', 'Valid until'];
  const rows = invitations.map(({ displayName, name, group, email, link, expiresAtS }) => [
    displayName,
    name,
    group,
    email,
    link,
    new Date(1000 * expiresAtS).toISOString().slice(0, 10),
  ]);
  return `\ufeff${[header, ...rows].map((row) => `${csvRow(row)}\r\n`).join('')}`;
}
