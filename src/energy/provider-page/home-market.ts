import path from 'node:path';
import { loadOrCreateIdentity } from '../../coordinator/config/identity-file.ts';
import { MarketClient } from '../../market/agents/market-client.ts';

/** Connects with the key that `provide --market` uses. @param folder the site's folder */
export const openHomeMarket = async (link: string, folder: string): Promise<MarketClient> =>
  MarketClient.open(link, await loadOrCreateIdentity(path.join(folder, '..', 'market.key')));
