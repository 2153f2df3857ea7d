import { HelioError } from '../../util/errors.ts';
import type { SourceDeps } from './feed.ts';
import { INTENSITY, type Points } from './points.ts';

/** Detects files of intensities or prices whose values are not in their declared unit. */

/** No grid's daily maximum is below this, g/kWh. */
const MIN_PEAK_G = 2;
const DAY_VALUES = 24;

/** Detects values in kg declared as g, and the reverse. */
export function checkUnit({ points }: Points, { path, unit }: { readonly path: string; readonly unit: string }): void {
  const values = points.map(([, value]) => value).filter((value) => value > 0);
  if (values.length < DAY_VALUES) return;
  const minG = values.reduce((a, b) => Math.min(a, b));
  const maxG = values.reduce((a, b) => Math.max(a, b));
  if (maxG < MIN_PEAK_G)
    throw new HelioError(
      'HELIO-6203',
      `${path}: the largest of ${values.length} values is ${maxG} g/kWh, as its unit is ${unit}.`,
      'That is implausibly low. If the values are in kilograms, set unit: kg/kWh.',
    );
  if (minG > INTENSITY.most)
    throw new HelioError(
      'HELIO-6203',
      `${path}: all ${values.length} values are ${minG} g/kWh or more, as its unit is ${unit}.`,
      'That is implausibly high. If the values are in grams, set unit: g/kWh.',
    );
}

/** Currencies in which a kWh typically costs well below 1, and never more than this for long. */
const LARGE_UNIT_CURRENCIES = ['EUR', 'USD', 'GBP', 'CHF', 'CAD', 'AUD', 'NZD', 'SGD'];
const MAX_TYPICAL_PRICE = 5;

/** Warns if the column's name, such as `Price (EUR/MWh)`, contradicts the declared unit. Either may be outdated. */
export function warnOfPriceColumn(
  { path, value, unit }: { readonly path: string; readonly value: string; readonly unit: string },
  { say }: SourceDeps,
): void {
  const prefix = /(?:\/|per)[ _]?([km])wh/i.exec(value)?.[1]?.toLowerCase();
  const named = prefix === 'm' ? 'MWh' : 'kWh';
  if (prefix !== undefined && named !== unit)
    say(
      `${path}: the column ${value} is read per ${unit}, against its name. If the name is right, set unit: ${named}.`,
    );
}

/** Warns of prices that seem to be in cents, per MWh, or in a currency other than the declared one. */
export function warnOfPriceUnit(
  { points }: Points,
  { path, currency }: { readonly path: string; readonly currency: string },
  { say }: SourceDeps,
): void {
  const values = Float64Array.from(points, ([, value]) => value).filter((value) => !Number.isNaN(value));
  const median = values.sort()[values.length >> 1] ?? 0;
  if (median > MAX_TYPICAL_PRICE && LARGE_UNIT_CURRENCIES.includes(currency))
    say(
      `${path}: the median price is ${median} ${currency} per kWh, which is implausible. Check \`unit\` and \`currency\` of the tariff, and that the prices are not in cents.`,
    );
}
