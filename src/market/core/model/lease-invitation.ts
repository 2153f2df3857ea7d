import { claimedInvitation, readLink } from '../../../exchange/protocol/invitation.ts';
import { HelioError } from '../../../util/errors.ts';

/** The invitation ID in a link, or undefined if the link is malformed: the API accepts any text as a lease's link. */
export function invitationIdOf(link: string): string | undefined {
  try {
    return claimedInvitation(readLink(link).invitation ?? '')?.id;
  } catch (error) {
    if (error instanceof HelioError) return undefined;
    throw error;
  }
}
