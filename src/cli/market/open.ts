import path from 'node:path';
import { setTimeout as wait } from 'node:timers/promises';
import { z } from 'zod';
import { loadOrCreateIdentity } from '../../coordinator/config/identity-file.ts';
import { localAddressOf, readHostAddress } from '../../host/listener/host-address.ts';
import { MarketClient } from '../../market/agents/market-client.ts';
import { marketFolder } from '../../market/server/market-host.ts';
import { HelioError } from '../../util/errors.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { readRebuildable } from '../../util/json-file.ts';
import { stateFolder } from '../../util/state-folder.ts';
import { type CommandContext, tell } from '../common/context.ts';

export interface MarketOptions {
  /** The market's link: https://HOST:PORT#fingerprint=… */
  readonly market?: string;
}

/** Connects with the user's key to the market of `--market`, else HELIOTROPE_MARKET, else the runs folder. */
export async function openMarket({ market }: MarketOptions, context: CommandContext): Promise<MarketClient> {
  const url = market ?? context.environment.HELIOTROPE_MARKET;
  const target = url ?? readHostAddress(marketFolder(context.runs));
  if (target === undefined)
    throw new HelioError(
      'HELIO-1006',
      'No market is specified.',
      'Pass --market URL, or set HELIOTROPE_MARKET. `heliotrope market serve` prints the address.',
    );
  const key = path.join(stateFolder(context.environment), 'market.key');
  const identity = await loadOrCreateIdentity(key);
  return typeof target === 'string'
    ? MarketClient.open(target, identity, tell)
    : MarketClient.at(localAddressOf(target), identity, tell);
}

const RETRY_DELAY_MS = 15_000;

/**
 * Like {@link openMarket}, but waits for a market that this machine has reached before. After a power cut, a provider
 * may start before its router or the market does. A new address fails at once, since it may be mistyped.
 */
export async function reopenMarket(options: MarketOptions, context: CommandContext): Promise<MarketClient> {
  const file = path.join(stateFolder(context.environment), 'last-market.json');
  const { market: url = null } = options;
  const isKnown = readRebuildable(file, z.object({ url: z.string().nullable() }))?.url === url;
  for (let attempt = 0; ; attempt++)
    try {
      const client = await openMarket(options, context);
      if (!isKnown) writeFileAtomic(file, `${JSON.stringify({ url })}\n`);
      return client;
    } catch (error) {
      // A captive portal presents a certificate of its own (HELIO-4003), and a half-started proxy may answer 404.
      if (!isKnown || !(error instanceof HelioError) || !/^HELIO-(4002|4003|1005)$/.test(error.code)) throw error;
      if (attempt === 0) tell(`${error.message} Retrying until it answers`);
      await wait(RETRY_DELAY_MS);
    }
}
