import { MICRO } from '../../../../src/market/core/ledger/money.ts';

/** The model sizes, in parameters, for which the market page shows prices. */
export const MODEL_SIZES = {
  '10000000': '10 M',
  '100000000': '100 M',
  '1000000000': '1 B',
  '8000000000': '8 B',
} as const;
export type ModelSize = keyof typeof MODEL_SIZES;

/** An amount in credits: two decimals, or two significant digits below 0.1, down to one micro-credit. */
export function credits(micro: number): string {
  const amount = Math.abs(micro) < 1 ? Math.max(0, Math.sign(micro)) / MICRO : micro / MICRO;
  const isSmall = amount !== 0 && Math.abs(amount) < 0.1;
  const digits = isSmall ? { maximumSignificantDigits: 2 } : { minimumFractionDigits: 2, maximumFractionDigits: 2 };
  return amount.toLocaleString('en-US', digits);
}

/** A range of amounts, or nothing if both ends read the same. */
export const creditRange = (lowMicro: number, highMicro: number): string | undefined =>
  credits(lowMicro) === credits(highMicro) ? undefined : `${credits(lowMicro)} to ${credits(highMicro)}`;
