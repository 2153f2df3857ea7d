import { randomInt } from 'node:crypto';
import { recordInvitation } from '../../coordinator/run-folder/invitations-file.ts';
import { announce } from '../../exchange/net/lan/discovery.ts';
import { newCode } from '../../exchange/net/lan/join-code.ts';
import { type CodeTried, OpaqueServer } from '../../exchange/net/lan/opaque-server.ts';
import type { Identity } from '../../exchange/protocol/identity.ts';
import { hostsOf, inviteTo, newInvitationId, type Served } from './addresses.ts';

/** Advertises a run on the local network by multicast DNS. Islands join with a short code. */
export interface LanHost {
  readonly code: string;
  readonly server: OpaqueServer;
  /** Announces the run. @returns a function that ends the announcement */
  begin(served: Served): () => Promise<void>;
}

/** Lifetime of the single-use invitation that is issued for a correct code. */
const INVITATION_LIFETIME_S = 3_600;

/** @param folder the run's folder, in which the invitations are recorded */
export async function lanHost(
  identity: Identity,
  onTried: (tried: CodeTried) => void,
  folder?: string,
): Promise<LanHost> {
  const code = newCode(randomInt);
  const served = Promise.withResolvers<Served>();
  const invite = async () => {
    const [id, expiresAt] = [newInvitationId(folder), Math.floor(Date.now() / 1_000) + INVITATION_LIFETIME_S];
    const terms = { id, uses: 1, expiresAt };
    if (folder !== undefined) recordInvitation(folder, { ...terms, by: 'invite' });
    return { id, link: await inviteTo(await served.promise, identity, terms) };
  };
  const server = await OpaqueServer.open({ code, invite, nowMs: () => performance.now(), onTried });
  return {
    code,
    server,
    begin(now) {
      served.resolve(now);
      return announce({ ...now, port: now.listens.port, hosts: hostsOf(now.listens.host) });
    },
  };
}
