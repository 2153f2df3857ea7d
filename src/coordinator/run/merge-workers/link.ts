import { createHmac } from 'node:crypto';
import { type InvitationLink, readLink, writeLink } from '../../../exchange/protocol/invitation.ts';
import { hasSecureLinks, type Served } from '../../../host/listener/addresses.ts';
import { orUndefined } from '../../../util/attempt.ts';
import { HelioError } from '../../../util/errors.ts';
import { adminTokenOf } from '../../run-folder/admin-token.ts';

/** The link with which a merge worker joins a run. Its secret replaces the invitation, so neither admits the other role. */

const SECRET = /^[\w-]{43}$/;

/** Derived from the operator token, so it survives a restart or failover, and grants nothing that the token does. */
export const workerSecretOf = (folder: string): string =>
  createHmac('sha256', adminTokenOf(folder)).update('merge worker').digest('base64url');

export function writeWorkerLink(served: Served, secret: string): string {
  const { addresses, name: run, fingerprint } = served;
  const host = { addresses, run, secure: hasSecureLinks(served), fingerprint: fingerprint ?? undefined };
  const [address, fragment] = writeLink({ ...host, invitation: null }).split('#');
  const secrets = new URLSearchParams(fragment);
  secrets.delete('invitation');
  secrets.set('worker', secret);
  return `${address}#${secrets}`;
}

export type WorkerLink = InvitationLink & { readonly secret: string };

/** @throws HelioError HELIO-1006 unless the text is a complete link for merge workers */
export function readWorkerLink(text: string): WorkerLink {
  const secrets = new URLSearchParams(text.split('#')[1]);
  const secret = secrets.get('worker') ?? '';
  const link = SECRET.test(secret) ? orUndefined(() => readLink(`${text}&invitation=none`)) : undefined;
  if (link !== undefined) return { ...link, secret };
  throw new HelioError(
    'HELIO-1006',
    secrets.has('invitation')
      ? 'This link invites an island, and a merge worker needs its own.'
      : 'The link for the merge worker is missing or incomplete.',
    'Copy the entire command that `heliotrope serve --merge-workers N` prints, or print it again: `heliotrope invite RUN --role worker`.',
  );
}
