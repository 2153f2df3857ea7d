export function bytes(count: number): string {
  const units = ['B', 'kB', 'MB', 'GB', 'TB', 'PB'];
  let value = count;
  let unit = 0;
  while (value >= 999.5 && unit < units.length - 1) {
    value /= 1000;
    unit++;
  }
  return `${unit === 0 || value >= 100 ? value.toFixed(0) : value.toPrecision(3)} ${units[unit]}`;
}

export function duration(seconds: number): string {
  if (seconds < 10) return `${seconds.toFixed(1)} s`;
  if (seconds < 90) return `${seconds.toFixed(0)} s`;
  const minutes = Math.round(seconds / 60);
  if (minutes < 90) return `${Math.floor(seconds / 60)} min ${String(Math.floor(seconds % 60)).padStart(2, '0')} s`;
  if (minutes >= 6_000) return `${integer(minutes / 1_440)} days`;
  return `${Math.floor(minutes / 60)} h ${String(minutes % 60).padStart(2, '0')} min`;
}

/** Formats an estimated duration without seconds: 3 min, 2 h. */
export function roughly(seconds: number): string {
  if (seconds < 60) return 'a minute';
  return seconds < 5_400 ? `${Math.round(seconds / 60)} min` : `${Math.round(seconds / 3_600)} h`;
}

/** 0.512 Wh, 21.3 Wh, 1.27 kWh */
export const watthours = (wh: number): string => scaled(wh, ['Wh', 'kWh', 'MWh', 'GWh']);

/** 0.512 gCO2e, 6.06 kgCO2e, 1.2 tCO2e */
export const gramsCO2e = (g: number): string => scaled(g, ['gCO2e', 'kgCO2e', 'tCO2e']);

function scaled(value: number, units: readonly string[]): string {
  let unit = 0;
  // Treat accumulated rounding error as zero.
  let left = Math.abs(value) < 1e-6 ? 0 : value;
  while (Math.abs(left) >= 999.5 && unit < units.length - 1) {
    left /= 1000;
    unit++;
  }
  return `${Number(left.toPrecision(3))} ${units[unit]}`;
}

/** 1234567 → 1,234,567 */
export function integer(value: number): string {
  const rounded = Math.round(value);
  // The first use of `Intl` costs a process about 30 ms.
  if (Number.isSafeInteger(rounded) && !Object.is(rounded, -0)) return String(rounded).replace(/\B(?=(\d{3})+$)/g, ',');
  return rounded.toLocaleString('en-US');
}

/** 1 step, 1,200 steps */
export const count = (value: number, noun: string): string => `${integer(value)} ${noun}${value === 1 ? '' : 's'}`;

/** 1240000 → 1.24 M */
export function compact(value: number): string {
  if (value >= 1e9) return `${(value / 1e9).toPrecision(3)} G`;
  if (value >= 1e6) return `${(value / 1e6).toPrecision(3)} M`;
  if (value >= 1e4) return `${(value / 1e3).toPrecision(3)} k`;
  return integer(value);
}

/** Natural sort order: island-2 before island-10. */
export const byName = (a: string, b: string): number => a.localeCompare(b, 'en', { numeric: true });

/** 8.9 %, 42 %, 99.7 %. 0 % and 100 % have no decimals. */
export const percent = (share: number): string =>
  `${(100 * share).toFixed(share === 0 || share >= 0.9995 || (share >= 0.1 && share <= 0.995) ? 0 : 1)} %`;

/** A loss with fixed decimals, or with two significant digits where those would show fewer: 0.565, 0.00015. */
export const lossFigure = (loss: number, decimals = 3): string =>
  loss !== 0 && Math.abs(loss) < 10 ** (1 - decimals) ? loss.toPrecision(2) : loss.toFixed(decimals);

const MAX_LISTED = 8;
/** Joins names with commas, and abbreviates a long list with "and N others". */
export const abbreviatedList = (names: readonly string[]): string =>
  names.length <= MAX_LISTED + 1
    ? names.join(', ')
    : `${names.slice(0, MAX_LISTED).join(', ')} and ${names.length - MAX_LISTED} others`;

export const AMOUNT = /^(\d+(?:\.\d+)?)\s*([kMBT]?)$/i;

/** Parses a number such as 350M, 107B or 2T. Returns NaN for other text. */
export function parseAmount(text: string): number {
  const [, value, unit = ''] = AMOUNT.exec(text) ?? [];
  return Number(value) * 1_000 ** ['', 'K', 'M', 'B', 'T'].indexOf(unit.toUpperCase());
}
