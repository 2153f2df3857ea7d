import { HelioError } from '../../util/errors.ts';

/**
 * Amounts are whole micro-credits: a credit has a million of them. Up to 2⁵³ (nine thousand million credits) they are exact; whatever would leave that range is
 * refused, and nothing is ever rounded on the way.
 */
export const MICRO = 1_000_000;

/** @throws HelioError HELIO-7001 when the sum cannot be held exactly */
export function plus(a: number, b: number): number {
  const sum = a + b;
  if (Number.isSafeInteger(sum)) return sum;
  throw new HelioError(
    'HELIO-7001',
    `${formatCredits(a)} and ${formatCredits(b)} credits are more than an account can hold.`,
    'Use smaller amounts: an account holds up to 9,007,199,254 credits.',
  );
}

/**
 * What a quantity costs, rounded down. Whoever bills again and again bills the difference to what was billed, so that nothing is lost by rounding.
 *
 * @param quantity tokens or seconds @param priceMicro for `per` of them
 */
export function costMicro(quantity: number, priceMicro: number, per: number): number {
  const cost = Number((BigInt(Math.floor(quantity)) * BigInt(priceMicro)) / BigInt(per));
  if (Number.isSafeInteger(cost)) return cost;
  throw new HelioError(
    'HELIO-7001',
    `${quantity} at ${formatCredits(priceMicro)} credits for ${per} cost more than an account can hold.`,
    'Use a smaller price or quantity.',
  );
}

/** `20`, `0.02`: at most six digits after the point, and no exponent. @throws HelioError HELIO-7001 */
export function parseCredits(text: string): number {
  const [, whole, part = ''] = /^(\d{1,10})(?:\.(\d{1,6}))?$/.exec(text.trim()) ?? [];
  const micro = whole === undefined ? Number.NaN : Number(whole) * MICRO + Number(part.padEnd(6, '0'));
  if (Number.isSafeInteger(micro)) return micro;
  throw new HelioError(
    'HELIO-7001',
    `${text.trim() === '' ? 'An empty text' : text.slice(0, 40)} is no amount of credits.`,
    'Give it like 20 or 0.02: not negative, with at most six digits after the point.',
  );
}

/** `-0.02`; whole credits without a point. */
export function formatCredits(micro: number): string {
  const digits = String(Math.abs(micro)).padStart(7, '0');
  const part = digits.slice(-6).replace(/0+$/, '');
  return `${micro < 0 ? '-' : ''}${digits.slice(0, -6)}${part === '' ? '' : `.${part}`}`;
}
