import { readLink } from '../../../exchange/protocol/invitation.ts';
import { inviteTo, newInvitationId, readServed, type Served } from '../../../host/listener/addresses.ts';
import { isNamedAfter } from '../../../market/agents/island-names.ts';
import { invitationIdOf } from '../../../market/core/model/lease-invitation.ts';
import { chanceOfCheck } from '../../../market/core/verification-rate.ts';
import type { LeaseView } from '../../../market/server/schema.ts';
import { orUndefined } from '../../../util/attempt.ts';
import { recordInvitation } from '../../run-folder/invitations-file.ts';
import { runKeyOf } from '../../run-folder/run-key.ts';

/** Validity of a lease's invitation for the first join. Reconnects need no invitation. */
const INVITATION_VALID_S = 30 * 86_400;

/** Whether a link names an address or a certificate that the run no longer has. */
export function isOutdated(link: string, served: Served): boolean {
  const { addresses = [], fingerprint = served.fingerprint } = orUndefined(() => readLink(link)) ?? {};
  return fingerprint !== served.fingerprint || addresses.some((address) => !served.addresses.includes(address));
}

/** An invitation link for rented islands. The provider's `reliability` sets how often their work is verified. */
export async function invitationTo(folder: string, islands: number, reliability: number): Promise<string> {
  const terms = {
    id: newInvitationId(folder),
    uses: islands,
    expiresAt: Math.floor(Date.now() / 1000 + INVITATION_VALID_S),
  };
  const link = await inviteTo(readServed(folder), await runKeyOf(folder), terms);
  recordInvitation(folder, { ...terms, by: 'invite', checked: chanceOfCheck(reliability) });
  return link;
}

/** The islands that joined with a lease's invitation. With an older coordinator, they are matched by name. */
export function islandsOfLease<Island extends { readonly island: string; readonly invitation?: string | null }>(
  islands: readonly Island[],
  lease: Pick<LeaseView, 'id' | 'invitation'>,
): readonly Island[] {
  const id = invitationIdOf(lease.invitation);
  return islands.filter(({ island, invitation }) =>
    invitation === undefined || id === undefined ? isNamedAfter(lease.id, island) : invitation === id,
  );
}
