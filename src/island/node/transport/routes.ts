import type { InvitationLink } from '../../../exchange/protocol/invitation.ts';
import { islandPath } from '../../../exchange/protocol/messages.ts';
import type { Route } from '../../transport/route-search.ts';

/** Every coordinator address on every uplink, in uplink order. A relay's addresses come before the host's. */
export function routesOf(
  { run, beyond, ...first }: Pick<InvitationLink, 'addresses' | 'run' | 'secure' | 'fingerprint' | 'beyond'>,
  uplinks: readonly string[],
  streams?: number,
): readonly Route[] {
  const from = uplinks.length === 0 ? [undefined] : uplinks;
  const ways = beyond === undefined ? [first] : [first, beyond];
  return from.flatMap((localAddress) =>
    ways.flatMap(({ addresses, secure, fingerprint }) =>
      addresses.map((address) => ({
        url: `${secure ? 'wss' : 'ws'}://${address}${islandPath(run)}`,
        fingerprint,
        localAddress,
        streams,
      })),
    ),
  );
}
