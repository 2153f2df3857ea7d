import { execFile } from 'node:child_process';
import path from 'node:path';
import { readSource } from '../../../coordinator/config/source-file.ts';
import { aliasesOf } from '../../../util/aliases.ts';
import { HelioError } from '../../../util/errors.ts';
import { parseYaml } from '../../../util/formats/yaml-document.ts';
import { scriptCommand } from '../../../util/platform/shell.ts';
import { sanitized } from '../../../util/terminal-text.ts';
import { MICRO, parseCredits } from '../../core/ledger/money.ts';
import { type Prices, priceForMicro, pricesSchema } from '../../core/matching/pricing.ts';
import type { MarketClient } from '../market-client.ts';
import type { ProviderOptions } from './provider.ts';

/** Timeout for the price script. It is short, because other providers are bidding meanwhile. */
const TIMEOUT_MS = 2_000;
const MAX_OUTPUT_BYTES = 1_024;

/**
 * Runs the provider's price script to get the hourly price of an island for an order.
 *
 * @param asked written to the script's stdin as JSON
 * @returns micro-credits per hour; undefined if the script prints "no"
 * @throws HelioError HELIO-7001 if the script fails, times out or prints anything else
 */
export async function scriptPriceMicro(script: string, asked: object): Promise<number | undefined> {
  const output = await runScript(script, JSON.stringify(asked));
  return output === 'no' ? undefined : parseCredits(output);
}

function runScript(script: string, input: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const options = { timeout: TIMEOUT_MS, killSignal: 'SIGKILL', maxBuffer: MAX_OUTPUT_BYTES } as const;
    const { program, args, ...quoting } = scriptCommand(script);
    const child = execFile(program, args, { ...options, ...quoting, windowsHide: true }, (error, stdout) => {
      if (error === null) return resolve(stdout.trim());
      const why = error.killed ? `it took more than ${TIMEOUT_MS / 1_000} s` : sanitized(error.message, 200);
      reject(
        new HelioError(
          'HELIO-7001',
          `The price script ${script} returned no price: ${why}.`,
          'It must read JSON from stdin and print a price in credits per hour, or "no".',
        ),
      );
    });
    // A script with a fixed price may exit without reading stdin.
    child.stdin?.on('error', () => {}).end(input);
  });
}

/** The pricing rules from `--prices FILE`, with `--price` overriding the hourly margin. */
export function pricesOf({ price, prices }: { readonly price?: string; readonly prices?: string }): Prices {
  const known = prices === undefined ? pricesSchema.parse({}) : readPrices(prices);
  return price === undefined ? known : { ...known, hour: parseCredits(price) / MICRO };
}

function readPrices(file: string): Prices {
  const prices = parseYaml(
    readSource(file, {
      code: 'HELIO-7001',
      what: 'price file',
      where: 'See docs/guides/market.md#offer-a-machine for an example.',
    }),
    {
      file,
      schema: pricesSchema,
      code: 'HELIO-7001',
      published: 'docs/guides/market.md#offer-a-machine',
      aliases: aliasesOf('price file'),
    },
  );
  // The script's path is relative to the price file.
  const script = prices.script === undefined ? undefined : path.resolve(path.dirname(file), prices.script);
  return { ...prices, script };
}

const UTILIZATION_REFRESH_MS = 60_000;

/** Prices an order by market utilization, the tenant's trust score and the provider's script. */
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
