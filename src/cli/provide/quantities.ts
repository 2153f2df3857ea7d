import { MODES, type Mode } from '../../energy/policy/index.ts';
import { modeOf } from '../../energy/site/mode.ts';
import { HelioError } from '../../util/errors.ts';

/** Parses typed powers, energies, directions and hours. A bare number gets the unit that is plausible for a home. */

const invalid = (flag: string, text: string, remedy: string): HelioError =>
  new HelioError('HELIO-1006', `${flag} ${text} cannot be read.`, remedy);

const number = (text: string): number => Number(text.trim().replace(',', '.'));

/** In W, Wh, MB or GB, `8,000` and `8.000` are both eight thousand. In larger units, the separator is a decimal point. */
const numberIn = (unit: string, text: string): number =>
  /^[wmg]/i.test(unit) && /^[1-9]\d{0,2}[.,]\d{3}$/.test(text) ? Number(text.replace(/[.,]/, '')) : number(text);

/** Parses `8 kW`, `8000 W` or `8` (kW) into W; `no` and `none` are 0. */
export function parsePower(flag: string, text: string): number {
  if (/^(no|none|0)$/i.test(text.trim())) return 0;
  const [, value, unit = 'kw'] = /^\s*([\d.,]+)\s*(kwp?|wp?)?\s*$/i.exec(text) ?? [];
  const read = value === undefined ? Number.NaN : numberIn(unit, value);
  // A bare 5000 means W: no home has 5,000 kW of panels.
  const isWatts = unit.toLowerCase().startsWith('w') || (!/k/i.test(text) && read >= 100);
  if (!(read > 0 && read < 1e6)) throw invalid(flag, text, 'Use a value such as 8 kW, 8000 W or none.');
  return isWatts ? read : 1_000 * read;
}

/** Parses a machine's power draw into W: `300 W`, `0.3 kW` or `300` (W). */
export function parseWatts(flag: string, text: string): number {
  const isNumber = /^\s*[\d.,]+\s*$/.test(text);
  // A bare number below 3 is only plausible as kW.
  const powerW = parsePower(flag, isNumber ? `${text.trim()} ${number(text) < 3 ? 'kW' : 'W'}` : text);
  if (powerW > 0) return powerW;
  throw invalid(flag, text, 'Use a value such as 300 W.');
}

/** Parses `10 kWh`, `10000 Wh` or `10` (kWh) into Wh; `no` and `none` are 0. */
export function parseEnergy(flag: string, text: string): number {
  if (/^(no|none|0)$/i.test(text.trim())) return 0;
  const [, value, unit = 'kwh'] = /^\s*([\d.,]+)\s*(kwh|wh)?\s*$/i.exec(text) ?? [];
  const read = value === undefined ? Number.NaN : numberIn(unit, value);
  const isWattHours = unit.toLowerCase() === 'wh' || (!/k/i.test(text) && read >= 200);
  if (!(read > 0 && read < 1e6)) throw invalid(flag, text, 'Use a value such as 10 kWh, 10000 Wh or none.');
  return isWattHours ? read : 1_000 * read;
}

const GB_PER_UNIT: Readonly<Record<string, number>> = { mb: 1e-3, gb: 1, tb: 1e3 };

/** Parses `200 GB`, `1 TB` or `200` (GB) into GB; undefined for `unlimited`. */
export function parseDataLimit(flag: string, text: string): number | undefined {
  if (/^(unlimited|no limit)$/i.test(text.trim())) return undefined;
  const [, value = '', unit = 'gb'] = /^\s*([\d.,]+)\s*([mgt]b)?\s*$/i.exec(text) ?? [];
  const limitGB = numberIn(unit, value) * GB_PER_UNIT[unit.toLowerCase()]!;
  if (!(limitGB > 0 && limitGB <= 1e6)) throw invalid(flag, text, 'Use a value such as 200 GB, 1 TB or unlimited.');
  return limitGB;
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

/** Parses `south`, `south-west` or `225` into degrees clockwise from north. `east-and-west` gives two roof halves. */
export function parseFacing(flag: string, text: string): readonly number[] {
  const parts = text
    .trim()
    .toLowerCase()
    .split(/\s*(?:,|\+|&|-and-|\band\b)\s*/);
  return parts.map((part) => {
    const named = azimuthOf(part);
    if (part === '' || !(named >= 0 && named <= 360))
      throw invalid(flag, text, 'Use a direction such as south, south-west, 225, or east and west.');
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

/** Parses `22:00-06:00`, `10pm to 6am`, a comma-separated list of those, or `none`. */
export function parseHours(flag: string, text: string): readonly { readonly from: string; readonly to: string }[] {
  if (/^(no|none|never)?$/i.test(text.trim())) return [];
  return text.split(',').map((part) => {
    const ends = part.split(/[-–]| to /i);
    const [from, to] = ends.map(clockTime);
    // In `1-5pm` the start is probably 13:00, and in `10-6am` 22:00.
    const isAmbiguous = ends.filter((end) => /m\s*$/i.test(end)).length === 1;
    if (from === undefined || to === undefined || ends.length > 2 || isAmbiguous)
      throw invalid(flag, text, 'Use a range such as 22:00-06:00, 10pm-6am or none.');
    return { from, to };
  });
}

export function parseDegrees(flag: string, text: string, max: number): number {
  const read = number(text.replace(/°$/, ''));
  if (text.trim() === '' || !(Math.abs(read) <= max)) throw invalid(flag, text, `Use degrees from −${max} to ${max}.`);
  return read;
}

export function parseShareOf(flag: string, text: string, max: number): number {
  const read = number(text.replace(/[°%]$/, ''));
  if (text.trim() === '' || !(read >= 0 && read <= max)) throw invalid(flag, text, `Use a number from 0 to ${max}.`);
  return read;
}

/** Parses `20` or `20%`. A bare `0.2` is rejected: as 0.2 % it would leave the home almost no reserve. */
export function parsePercent(flag: string, text: string): number {
  const percent = parseShareOf(flag, text, 100);
  if (percent === 0 || percent >= 1 || text.includes('%')) return percent;
  throw new HelioError(
    'HELIO-1006',
    `${flag} ${text} looks like a fraction, and a percentage is needed.`,
    `Write ${Number((100 * percent).toFixed(6))}, or ${percent}% if you mean that.`,
  );
}

/** @throws HelioError HELIO-1006 listing the valid modes */
export function parseMode(flag: string, text: string): Mode {
  const mode = modeOf(text);
  if (mode !== undefined) return mode;
  throw new HelioError('HELIO-1006', `${flag} ${text} is not a valid mode.`, `Use one of: ${MODES.join(', ')}.`);
}
