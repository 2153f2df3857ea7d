import { BlockList, isIPv6 } from 'node:net';

/**
 * The key by which an address is rate-limited: an IPv4 address itself, also when mapped into IPv6 (RFC 4291, 2.5.5.2), and the /64 of an IPv6 address, as one home or
 * server owns a whole /64 (RFC 6177).
 */
export function rateLimitKey(address: string): string {
  const plain = address.replace(/%.*$/, '').toLowerCase();
  const mapped = /^::ffff:(\d+\.\d+\.\d+\.\d+)$/.exec(plain)?.[1];
  if (mapped !== undefined) return mapped;
  if (!isIPv6(plain)) return plain;
  return `${groupsOf(plain).slice(0, 4).join(':')}::/64`;
}

/** An address's networks, from narrowest to widest. An attacker's addresses tend to share few networks. */
export function networksOf(address: string): readonly string[] {
  const own = rateLimitKey(address);
  const parts = own.includes(':') ? own.split('::')[0]!.split(':') : own.split('.');
  const separator = own.includes(':') ? ':' : '.';
  return [own, ...[3, 2].map((count) => parts.slice(0, count).join(separator))];
}

function groupsOf(address: string): readonly string[] {
  const [head, tail] = address.split('::') as [string, string | undefined];
  const before = head === '' ? [] : head.split(':');
  if (tail === undefined) return before.map(trimmed);
  const after = tail === '' ? [] : tail.split(':');
  const zeros = Array.from({ length: Math.max(0, 8 - before.length - after.length) }, () => '0');
  return [...before, ...zeros, ...after].map(trimmed);
}

const trimmed = (group: string): string => group.replace(/^0+(?=.)/, '');

/** Loopback, private (RFC 1918, 4193), carrier-grade NAT (RFC 6598) and link-local networks. */
const PRIVATE_NETWORKS = new BlockList();
for (const network of [
  '127.0.0.0/8',
  '10.0.0.0/8',
  '172.16.0.0/12',
  '192.168.0.0/16',
  '100.64.0.0/10',
  '169.254.0.0/16',
  '::1/128',
  'fc00::/7',
  'fe80::/10',
]) {
  const [address, bits] = network.split('/') as [string, string];
  PRIVATE_NETWORKS.addSubnet(address, Number(bits), isIPv6(address) ? 'ipv6' : 'ipv4');
}

/** Whether an IP address is unreachable from the internet. */
export const isPrivateAddress = (address: string): boolean =>
  PRIVATE_NETWORKS.check(address, isIPv6(address) ? 'ipv6' : 'ipv4');

export const isLoopback = (host: string): boolean => ['127.0.0.1', '::1', 'localhost'].includes(host);
