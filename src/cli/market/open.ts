import { X509Certificate } from 'node:crypto';
import path from 'node:path';
import { loadOrCreateIdentity } from '../../config/identity-file.ts';
import { readHostAddress } from '../../listener/host-address.ts';
import { MarketClient } from '../../market/agents/market-client.ts';
import { marketFolder } from '../../market/server/market-host.ts';
import { HelioError } from '../../util/errors.ts';
import { stateFolder } from '../../util/state-folder.ts';
import { type CommandContext, tell } from '../common/context.ts';
import { baseUrlOf } from '../common/host-client.ts';

export interface MarketOptions {
  /** The market's link: https://HOST:PORT#fingerprint=… */
  readonly market?: string;
}

/** Connects with the user's key to the market of `--market`, else HELIOTROPE_MARKET, else the runs folder. */
export async function openMarket({ market }: MarketOptions, context: CommandContext): Promise<MarketClient> {
  const url = market ?? context.environment.HELIOTROPE_MARKET ?? ownMarket(context);
  if (url === undefined)
    throw new HelioError(
      'HELIO-1006',
      'No market is specified.',
      'Pass --market URL, or set HELIOTROPE_MARKET. `heliotrope market serve` prints the address.',
    );
  const key = path.join(stateFolder(context.environment), 'market.key');
  return MarketClient.open(url, await loadOrCreateIdentity(key), tell);
}

function ownMarket({ runs }: CommandContext): string | undefined {
  const address = readHostAddress(marketFolder(runs));
  if (address === undefined) return undefined;
  const { certificate } = address;
  if (certificate === null || certificate === undefined) return baseUrlOf(address);
  return `${baseUrlOf(address)}/#fingerprint=${new X509Certificate(certificate).fingerprint256.replaceAll(':', '')}`;
}
