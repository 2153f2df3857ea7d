import path from 'node:path';
import { readSource } from '../../../config/source-file.ts';
import { parseYaml } from '../../../formats/yaml-document.ts';
import { MICRO, parseCredits } from '../../core/ledger/money.ts';
import { type Prices, priceForMicro, pricesSchema } from '../../core/matching/pricing.ts';
import type { MarketClient } from '../market-client.ts';
import { scriptPriceMicro } from './price-script.ts';
import type { ProviderOptions } from './provider.ts';

/** The pricing rules from `--prices FILE`, with `--price` overriding the hourly margin. */
export function pricesOf({ price, prices }: { readonly price?: string; readonly prices?: string }): Prices {
  const known = prices === undefined ? pricesSchema.parse({}) : readPrices(prices);
  return price === undefined ? known : { ...known, hour: parseCredits(price) / MICRO };
}

function readPrices(file: string): Prices {
  const prices = parseYaml(
    readSource(file, { code: 'HELIO-7001', what: 'price file', where: 'See docs/guides/market.md for an example.' }),
    {
      file,
      schema: pricesSchema,
      code: 'HELIO-7001',
      published: 'docs/guides/market.md',
    },
  );
  // The script's path is relative to the price file.
  const script = prices.script === undefined ? undefined : path.resolve(path.dirname(file), prices.script);
  return { ...prices, script };
}

const UTILIZATION_REFRESH_MS = 60_000;

/**
 * Returns a function that prices an order by market utilization, the tenant's trust score and the provider's script.
 */
export function priceAsker(prices: Prices, client: MarketClient): NonNullable<ProviderOptions['priceFor']> {
  let known = { atMs: performance.now(), islands: client.about.islands };
  return async (order, usualMicro) => {
    if (performance.now() - known.atMs > UTILIZATION_REFRESH_MS)
      known = { atMs: performance.now(), islands: (await client.look()).islands };
    const { offered, rented } = known.islands;
    const around = { rented: rented / Math.max(1, offered, rented), trust: order.trust };
    const priceMicro = priceForMicro(prices, usualMicro, around);
    if (prices.script === undefined) return priceMicro;
    return scriptPriceMicro(prices.script, { order, ...around, perHour: priceMicro / MICRO });
  };
}
