import { isIPv6 } from 'node:net';
import { addressOfUrl } from '../../exchange/net/http-client.ts';
import { DIRECT } from '../../util/http/transport.ts';
import type { DialBack, Reachability } from './schema.ts';

/**
 * Tells a participant its address, and whether the market can connect to a port there. Only the caller's own address is
 * dialed, and only a certificate with the caller's fingerprint counts, so the answer reveals no other service.
 *
 * @param caller the IP address that the request came from
 */
export async function dialBack(
  caller: string,
  { port, fingerprint }: { readonly [Key in keyof DialBack]?: DialBack[Key] | undefined },
): Promise<Reachability> {
  const address = caller.replace(/^::ffff:(?=\d+\.)/, '');
  if (port === undefined || fingerprint === undefined) return { address, isReachable: null };
  const url = `https://${isIPv6(address) ? `[${address}]` : address}:${port}/#fingerprint=${fingerprint}`;
  const isReachable = await addressOfUrl(url, '', '', DIRECT).then(
    () => true,
    () => false,
  );
  return { address, isReachable };
}
