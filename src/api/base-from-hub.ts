import { existsSync } from 'node:fs';
import { readHubBase } from '../data/hub/base-ranges.ts';
import { isOffline } from '../data/hub/local-cache.ts';
import { placeOfModel } from '../data/hub/model.ts';
import type { DataAccess } from '../data/loading/data-access.ts';
import { isLoopback } from '../exchange/net/address.ts';
import type { NodeIslandOptions } from '../island/node/run-island.ts';

/** Private IPv4 ranges (RFC 1918), link-local IPv6 and multicast DNS. A VPN's 100.64.0.0/10 crosses the internet. */
const LAN_HOST = /^(10\.\d+|192\.168|172\.(1[6-9]|2\d|3[01]))\.\d+\.\d+$|^fe80:|\.local$/;

/**
 * Lets an island read a public base from the Hub, which spares the host's uplink. A host on the same network is faster
 * than the Hub, and a site with private data contacts nobody but the host that it approved.
 */
export function baseFromHub(
  routes: NodeIslandOptions['routes'],
  data: DataAccess,
  environment: NodeJS.ProcessEnv,
  say: (sentence: string) => void,
): NodeIslandOptions['baseFromHub'] {
  const host = new URL(routes[0]!.url).hostname.replace(/^\[|\]$/g, '');
  if (data.kind !== 'delivered' || isOffline(environment) || LAN_HOST.test(host)) return undefined;
  // A loopback address may also be a tunnel to a distant host.
  const isHostHere = (model: string): boolean => isLoopback(host) && existsSync(placeOfModel(`hf://${model}`, ''));
  return (source, from, down) =>
    isHostHere(source.model) ? undefined : readHubBase(source, from, { environment, say, down });
}
