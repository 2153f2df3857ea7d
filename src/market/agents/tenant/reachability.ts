import { lookup } from 'node:dns/promises';
import { isPrivateAddress } from '../../../exchange/net/address.ts';
import { HelioError } from '../../../util/errors.ts';
import type { MarketClient } from '../market-client.ts';

/** How islands are told to reach a run. */
export interface RunAddress {
  /** HOST:PORT, as in its invitations. */
  readonly addresses: readonly string[];
  readonly fingerprint: string | null;
  /** Whether the tenant chose the addresses with `--announce`. */
  readonly isAnnounced: boolean;
}

const REMEDY =
  'Submit the job to a community server, which needs no open port on this machine: `heliotrope login LINK`, then `heliotrope runs submit RUN.yaml`. Its operator starts it with `heliotrope community serve`. Or open the port, and pass --announce PUBLIC-ADDRESS:PORT.';

/**
 * Checks that rented islands can reach a run, before any provider is reserved for it. The market connects back only to
 * the address that the request came from, so a run that is announced at another address passes unchecked.
 *
 * @throws HelioError HELIO-4002 if the run is behind NAT or a firewall
 */
export async function requireReachable(
  client: Pick<MarketClient, 'about' | 'reachability'>,
  { addresses, fingerprint, isAnnounced }: RunAddress,
): Promise<void> {
  const listed = (await Promise.all(addresses.map(resolve))).flat();
  const { address: seen } = await client.reachability();
  const own = listed.find(({ ip }) => ip === seen);
  if (own !== undefined) {
    if (fingerprint === null || (await client.reachability({ port: own.port, fingerprint })).isReachable !== false)
      return;
    throw unreachable(
      `The market cannot connect to this run at ${seen}, port ${own.port}: a firewall or router blocks it.`,
    );
  }
  if (!isAnnounced && !isPrivateAddress(seen) && listed.every(({ ip }) => isPrivateAddress(ip)))
    throw unreachable(
      `This machine is behind NAT: its run has the address ${addresses[0]}, but the market sees ${seen}.`,
    );
}

const unreachable = (what: string): HelioError =>
  new HelioError('HELIO-4002', `${what} Rented islands could not reach the run, so none was ordered.`, REMEDY);

async function resolve(address: string): Promise<readonly { readonly ip: string; readonly port: number }[]> {
  const [, host = '', port = ''] = /^\[?(.*?)\]?:(\d+)$/.exec(address) ?? [];
  const found = await lookup(host, { all: true }).catch(() => []);
  return found.map(({ address: ip }) => ({ ip, port: Number(port) }));
}
