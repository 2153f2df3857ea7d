/** Turns what the user gave `join` into an invitation link. */

import { findRuns } from '../../exchange/net/lan/discovery.ts';
import type { Search } from '../../exchange/net/lan/join-by-code.ts';
import { CODE_PATTERN } from '../../exchange/net/lan/join-code.ts';
import { type InvitationLink, readLink } from '../../exchange/protocol/invitation.ts';

export const LAN_SEARCH_S = 4;

/**
 * @param where a link, or a join code, which is exchanged for one
 * @param at the addresses at which to try a code; by default the local network is searched
 * @returns undefined if `signal` aborts first
 */
export async function resolveLink(
  where: string,
  at: readonly string[],
  notify: (sentence: string) => void,
  signal: AbortSignal,
): Promise<InvitationLink | undefined> {
  if (!CODE_PATTERN.test(where)) return readLink(where);
  const candidates: Search['candidates'] = async (found, ended) => {
    for (const address of at) found({ name: 'the given address', addresses: [address], secure: undefined });
    if (at.length > 0) return;
    await findRuns(
      LAN_SEARCH_S,
      ({ run, addresses, secure, takesCodes }) => takesCodes && found({ name: run, addresses, secure }),
      ended,
    );
  };
  // Loaded on demand, because it brings in a web framework.
  const { linkByCode } = await import('../../exchange/net/lan/join-by-code.ts');
  try {
    const link = await linkByCode({ code: where.toLowerCase(), candidates, say: notify, signal });
    if (!link.secure)
      notify("the host does not use TLS: anyone on the network path can read the model and alter the host's messages");
    return link;
  } catch (error) {
    if (signal.aborted) return undefined;
    throw error;
  }
}
