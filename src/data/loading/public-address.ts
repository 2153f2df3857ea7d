import { BlockList, isIP, isIPv6 } from 'node:net';

/** Non-public IPv4 ranges (IANA special-purpose registry): loopback, private, link-local and reserved. */
const SPECIAL = new BlockList();
for (const [net, prefix] of [
  ['0.0.0.0', 8],
  ['10.0.0.0', 8],
  ['100.64.0.0', 10],
  ['127.0.0.0', 8],
  ['169.254.0.0', 16],
  ['172.16.0.0', 12],
  ['192.0.0.0', 24],
  ['192.168.0.0', 16],
  ['198.18.0.0', 15],
  ['224.0.0.0', 3],
] as const)
  SPECIAL.addSubnet(net, prefix, 'ipv4');

/** In IPv6, only global unicast is public, except 6to4 and Teredo, which can tunnel to any IPv4 address. */
const GLOBAL = new BlockList();
GLOBAL.addSubnet('2000::', 3, 'ipv6');
const TUNNELS = new BlockList();
TUNNELS.addSubnet('2002::', 16, 'ipv6');
TUNNELS.addSubnet('2001::', 32, 'ipv6');

export const isPublic = (address: string): boolean =>
  isIP(address) !== 0 &&
  (isIPv6(address)
    ? GLOBAL.check(address, 'ipv6') && !TUNNELS.check(address, 'ipv6')
    : !SPECIAL.check(address, 'ipv4'));
