import { HelioError } from '../../util/errors.ts';

/** What people write for powers, energies, directions and hours. A number alone is read as the unit that a home has it in. */

const wrong = (flag: string, text: string, remedy: string): HelioError =>
  new HelioError('HELIO-1006', `${flag} ${text} cannot be read.`, remedy);

const number = (text: string): number => Number(text.trim().replace(',', '.'));

/** In W or Wh, `8,000` and `8.000` are both eight thousand. In kW or kWh, the separator is a decimal point. */
const numberIn = (unit: string, text: string): number =>
  /^w/i.test(unit) && /^[1-9]\d{0,2}[.,]\d{3}$/.test(text) ? Number(text.replace(/[.,]/, '')) : number(text);

/** `8 kW`, `8000 W`, `8`: kW. @returns W; 0 for `no` and `none` */
export function parsePower(flag: string, text: string): number {
  if (/^(no|none|0)$/i.test(text.trim())) return 0;
  const [, value, unit = 'kw'] = /^\s*([\d.,]+)\s*(kwp?|wp?)?\s*$/i.exec(text) ?? [];
  const read = value === undefined ? Number.NaN : numberIn(unit, value);
  // Nobody has a roof of 5,000 kW, and many have one of 5,000 W.
  const isWatts = unit.toLowerCase().startsWith('w') || (!/k/i.test(text) && read >= 100);
  if (!(read > 0 && read < 1e6)) throw wrong(flag, text, 'Give it like 8 kW or 8000 W; or none.');
  return isWatts ? read : 1_000 * read;
}

/** `300 W`, `0.3 kW`, `300`: W. What a machine draws, which no home has in kW. @returns W */
export function parseWatts(flag: string, text: string): number {
  const isNumber = /^\s*[\d.,]+\s*$/.test(text);
  // Half a watt drives no machine, and half a kilowatt drives a large one.
  const powerW = parsePower(flag, isNumber ? `${text.trim()} ${number(text) < 3 ? 'kW' : 'W'}` : text);
  if (powerW > 0) return powerW;
  throw wrong(flag, text, 'Give it like 300 W.');
}

/** `10 kWh`, `10000 Wh`, `10`: kWh. @returns Wh; 0 for `no` and `none` */
export function parseEnergy(flag: string, text: string): number {
  if (/^(no|none|0)$/i.test(text.trim())) return 0;
  const [, value, unit = 'kwh'] = /^\s*([\d.,]+)\s*(kwh|wh)?\s*$/i.exec(text) ?? [];
  const read = value === undefined ? Number.NaN : numberIn(unit, value);
  const isWattHours = unit.toLowerCase() === 'wh' || (!/k/i.test(text) && read >= 200);
  if (!(read > 0 && read < 1e6)) throw wrong(flag, text, 'Give it like 10 kWh or 10000 Wh; or none.');
  return isWattHours ? read : 1_000 * read;
}

/** Clockwise from north, 22.5° apart. */
const COMPASS_POINTS = 'n nne ne ene e ese se sse s ssw sw wsw w wnw nw nnw'.split(' ');

/** `south-west`, `south west`, `sw` or `225°`. @returns NaN for anything else */
function azimuthOf(text: string): number {
  const point = COMPASS_POINTS.indexOf(
    text.replace(/north|south|east|west/g, (word) => word[0]!).replace(/[\s-]/g, ''),
  );
  return point === -1 ? Number(text.replace(/°$/, '')) : 22.5 * point;
}

/** `south`, `south-west`, `225`; two of them, like `east-and-west`, are two halves of a roof. @returns degrees clockwise from north */
export function parseFacing(flag: string, text: string): readonly number[] {
  const parts = text
    .trim()
    .toLowerCase()
    .split(/\s*(?:,|\+|&|-and-|\band\b)\s*/);
  return parts.map((part) => {
    const named = azimuthOf(part);
    if (part === '' || !(named >= 0 && named <= 360))
      throw wrong(flag, text, 'Give it like south, south-west, 225, or east and west.');
    return named;
  });
}

/** `22:00`, `22` or `10pm` as HH:MM; undefined for anything else. */
function clockTime(text: string): string | undefined {
  const [, hour, minute = '00', half] = /^(\d{1,2})(?::([0-5]\d))?\s*(?:([ap])m)?$/i.exec(text.trim()) ?? [];
  if (hour === undefined || (half !== undefined && (Number(hour) < 1 || Number(hour) > 12))) return undefined;
  const hours = half === undefined ? Number(hour) : (Number(hour) % 12) + (/p/i.test(half) ? 12 : 0);
  const time = `${String(hours).padStart(2, '0')}:${minute}`;
  return time <= '24:00' ? time : undefined;
}

/** `22:00-06:00` or `10pm to 6am`, several with commas; `none`. */
export function parseHours(flag: string, text: string): readonly { readonly from: string; readonly to: string }[] {
  if (/^(no|none|never)?$/i.test(text.trim())) return [];
  return text.split(',').map((part) => {
    const ends = part.split(/[-–]| to /i);
    const [from, to] = ends.map(clockTime);
    // In `1-5pm` the start is probably 13:00, and in `10-6am` 22:00.
    const isAmbiguous = ends.filter((end) => /m\s*$/i.test(end)).length === 1;
    if (from === undefined || to === undefined || ends.length > 2 || isAmbiguous)
      throw wrong(flag, text, 'Give it like 22:00-06:00 or 10pm-6am; or none.');
    return { from, to };
  });
}

export function parseDegrees(flag: string, text: string, most: number): number {
  const read = number(text.replace(/°$/, ''));
  if (text.trim() === '' || !(Math.abs(read) <= most)) throw wrong(flag, text, `Give degrees, −${most} to ${most}.`);
  return read;
}

export function parseShareOf(flag: string, text: string, most: number): number {
  const read = number(text.replace(/[°%]$/, ''));
  if (text.trim() === '' || !(read >= 0 && read <= most)) throw wrong(flag, text, `Give a number from 0 to ${most}.`);
  return read;
}

/** `20` or `20%`. A bare `0.2` is refused: as 0.2 % it would leave the home almost nothing. */
export function parsePercent(flag: string, text: string): number {
  const percent = parseShareOf(flag, text, 100);
  if (percent === 0 || percent >= 1 || text.includes('%')) return percent;
  throw new HelioError(
    'HELIO-1006',
    `${flag} ${text} looks like a fraction, and a percentage is needed.`,
    `Write ${Number((100 * percent).toFixed(6))}, or ${percent}% if you mean that.`,
  );
}
