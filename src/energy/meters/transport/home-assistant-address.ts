/** Turns the address of a Home Assistant meter into the WebSocket URLs to try. */
import { lookup } from 'node:dns/promises';
import { BlockList } from 'node:net';
import { HelioError } from '../../../util/errors.ts';

/** Home Assistant's default port. Recent installations of Home Assistant OS use port 80 instead. */
const DEFAULT_PORT = '8123';

/** Loopback, private (RFC 1918, RFC 4193), link-local and shared addresses (RFC 6598, which VPNs use). */
const LOCAL_NETWORKS = new BlockList();
for (const subnet of [
  '127.0.0.0/8',
  '10.0.0.0/8',
  '172.16.0.0/12',
  '192.168.0.0/16',
  '169.254.0.0/16',
  '100.64.0.0/10',
])
  LOCAL_NETWORKS.addSubnet(subnet.split('/')[0]!, Number(subnet.split('/')[1]), 'ipv4');
for (const subnet of ['::1/128', 'fc00::/7', 'fe80::/10'])
  LOCAL_NETWORKS.addSubnet(subnet.split('/')[0]!, Number(subnet.split('/')[1]), 'ipv6');

async function isOnLocalNetwork(hostname: string): Promise<boolean> {
  // Multicast DNS answers only on the local link, though often with a global IPv6 address.
  if (hostname.endsWith('.local')) return true;
  const addresses = await lookup(hostname.replace(/^\[|\]$/g, ''), { all: true }).catch(() => []);
  return addresses.some(({ address, family }) => LOCAL_NETWORKS.check(address, family === 6 ? 'ipv6' : 'ipv4'));
}

/**
 * `http` and `https` are used as given. The scheme `auto` tries TLS first, and plain HTTP only for a host on the local
 * network, so that a token never crosses the internet unencrypted unless the owner wrote `http`.
 *
 * A path is either a reverse proxy's prefix or a page copied from the browser (`/lovelace/0`): both are tried.
 *
 * @returns at least one URL, in the order in which to try them
 * @throws HelioError HELIO-6103 for an invalid address
 */
export async function webSocketUrls(device: string, address: string): Promise<readonly URL[]> {
  const url = URL.canParse(address) ? new URL(address) : undefined;
  if (url === undefined || !/^(https?|auto):$/.test(url.protocol) || !URL.canParse(`ws://${url.host}`))
    throw new HelioError(
      'HELIO-6103',
      `${device}: ${address} is not an HTTP address.`,
      'Give one like http://homeassistant.local:8123. The scheme is http, https or auto.',
    );
  const origins =
    url.protocol === 'auto:' ? await guessOrigins(url) : [`${url.protocol === 'https:' ? 'wss' : 'ws'}://${url.host}`];
  const prefixes = new Set([url.pathname.replace(/\/+$/, ''), '']);
  return origins.flatMap((origin) => [...prefixes].map((prefix) => new URL(`${origin}${prefix}/api/websocket`)));
}

async function guessOrigins({ hostname, port }: URL): Promise<readonly string[]> {
  const origins = (scheme: string, usualPorts: readonly string[]): readonly string[] =>
    (port === '' ? usualPorts : [port]).map((each) => `${scheme}://${hostname}:${each}`);
  const plain = (await isOnLocalNetwork(hostname)) ? origins('ws', [DEFAULT_PORT, '80']) : [];
  return [...origins('wss', ['443', DEFAULT_PORT]), ...plain];
}
