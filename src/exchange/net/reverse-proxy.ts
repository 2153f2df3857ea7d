import type { IncomingMessage } from 'node:http';
import { BlockList, isIP } from 'node:net';
import { HelioError } from '../../util/errors.ts';

/** The reverse proxies whose `X-Forwarded-For` header is believed. Any other sender could forge it. */
export class TrustedProxies {
  readonly #networks = new BlockList();

  /** @param networks IP addresses, or networks in CIDR notation @throws HelioError HELIO-1006 if one is neither */
  constructor(networks: readonly string[]) {
    for (const network of networks) {
      const [, address = '', prefix] = /^([^/]+)(?:\/(\d{1,3}))?$/.exec(network) ?? [];
      const maxBits = isIP(address) === 6 ? 128 : 32;
      if (isIP(address) === 0 || Number(prefix) > maxBits)
        throw new HelioError(
          'HELIO-1006',
          `--trust-proxy ${network.slice(0, 100)} is not an IP address or network.`,
          "Give the proxy's address, such as 10.0.0.5 or 10.0.0.0/8.",
        );
      this.#networks.addSubnet(address, prefix === undefined ? maxBits : Number(prefix), familyOf(address));
    }
  }

  has(address: string): boolean {
    return isIP(address) !== 0 && this.#networks.check(address, familyOf(address));
  }

  /**
   * The client of a request that a trusted proxy forwarded; otherwise undefined. Each proxy appends the address of its
   * peer, so the client is the last entry that is not itself a trusted proxy. Entries before it are the client's claims.
   */
  clientOf({ socket, headers }: Pick<IncomingMessage, 'socket' | 'headers'>): string | undefined {
    const header = headers['x-forwarded-for'];
    if (typeof header !== 'string' || !this.has(socket.remoteAddress ?? '')) return undefined;
    const hops = header.split(',').map((hop) => hop.trim());
    const client = hops.findLast((hop) => !this.has(hop)) ?? hops[0]!;
    return isIP(client) === 0 ? undefined : client;
  }
}

const familyOf = (address: string): 'ipv4' | 'ipv6' => (isIP(address) === 6 ? 'ipv6' : 'ipv4');
