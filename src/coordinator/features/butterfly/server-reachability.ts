import { BlockList, isIPv4, isIPv6 } from 'node:net';
import {
  cryptPiece,
  type Listens,
  type PeerAddress,
  PROBE,
  peerToken,
  piecePath,
} from '../../../exchange/protocol/butterfly.ts';
import type { Island } from '../../core/state.ts';

/** Peers dial only the IP address of an island's coordinator connection, so it cannot direct them at a third party. */

export interface Reachability {
  readonly holder: PeerAddress;
  readonly reach: NonNullable<Island['reach']>;
}

const PROBE_TIMEOUT_MS = 3_000;

const LOOPBACK = new BlockList();
LOOPBACK.addSubnet('127.0.0.0', 8, 'ipv4');
LOOPBACK.addAddress('::1', 'ipv6');

/** Private address ranges (RFC 1918, RFC 3927, RFC 6598, RFC 4193, RFC 4291). */
const PRIVATE = new BlockList();
PRIVATE.addSubnet('10.0.0.0', 8, 'ipv4');
PRIVATE.addSubnet('172.16.0.0', 12, 'ipv4');
PRIVATE.addSubnet('192.168.0.0', 16, 'ipv4');
PRIVATE.addSubnet('169.254.0.0', 16, 'ipv4');
PRIVATE.addSubnet('100.64.0.0', 10, 'ipv4');
PRIVATE.addSubnet('fc00::', 7, 'ipv6');

const isIn = (list: BlockList, address: string): boolean => list.check(address, isIPv4(address) ? 'ipv4' : 'ipv6');

/** An IPv4 address may be mapped into IPv6. */
const unmapped = (address: string): string => address.toLowerCase().replace(/^::ffff:(?=\d+\.)/, '');

/** Whether an address is loopback or private, and so in the coordinator's own network. */
export function isNearby(address: string): boolean {
  const plain = unmapped(address);
  return (isIPv4(plain) || isIPv6(plain)) && (isIn(LOOPBACK, plain) || isIn(PRIVATE, plain));
}

/** Probes an island's peer-to-peer port at the address of its coordinator connection; undefined if unreachable. */
export async function probeReachability(
  address: string,
  { port, key }: Omit<Listens, 'kind'>,
): Promise<Reachability | undefined> {
  const plain = unmapped(address);
  // An address with a zone ID is valid only on this machine.
  if (!isIPv4(plain) && (!isIPv6(plain) || plain.includes('%'))) return undefined;
  if (!(await isAnswering(plain, { port, key }))) return undefined;
  const isLoopback = isIn(LOOPBACK, plain);
  return {
    holder: { host: isLoopback ? null : plain, port, key },
    reach: isNearby(plain) ? 'near' : 'open',
  };
}

/** Whether the listener knows the island's key. If not, it is another program, or another machine behind the NAT. */
async function isAnswering(address: string, { port, key }: Omit<Listens, 'kind'>): Promise<boolean> {
  try {
    const answer = await fetch(`http://${isIPv6(address) ? `[${address}]` : address}:${port}${piecePath(PROBE.name)}`, {
      headers: { authorization: `Bearer ${await peerToken(key)}` },
      redirect: 'error',
      signal: AbortSignal.timeout(PROBE_TIMEOUT_MS),
    });
    if (answer.status !== 200 || answer.headers.get('content-length') !== String(PROBE.bytes)) {
      await answer.body?.cancel();
      return false;
    }
    const zeros = await cryptPiece(key, PROBE.name, await answer.bytes());
    return zeros.every((byte) => byte === 0);
  } catch {
    return false;
  }
}
