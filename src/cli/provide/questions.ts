import { GRID_REGIONS, type GridRegion, REGION_NAMES, regionAt } from '../../energy/grid/regions.ts';
import { MODES, type Mode } from '../../energy/policy/index.ts';
import { type Answers, DEFAULT_RESERVE_PERCENT } from '../../energy/provider/setup/site-text.ts';
import { systemTimeZone, timeZoneLocation } from '../../energy/provider/setup/time-zones.ts';
import { HelioError } from '../../util/errors.ts';
import { type HomeLocationAnswer, parsePlace } from './location.ts';
import {
  parseDataLimit,
  parseDegrees,
  parseEnergy,
  parseFacing,
  parseHours,
  parseMode,
  parsePercent,
  parsePower,
  parseShareOf,
  parseWatts,
} from './quantities.ts';

/** The setup questions of `provide`. Each has a flag, so that scripts need no prompts. */
export interface Flags {
  readonly name?: string;
  readonly town?: string;
  readonly lat?: string;
  readonly lon?: string;
  readonly timeZone?: string;
  readonly gridRegion?: string;
  readonly pvPeak?: string;
  readonly tilt?: string;
  readonly facing?: string;
  readonly exportLimit?: string;
  readonly battery?: string;
  readonly reserve?: string;
  readonly quietHours?: string;
  readonly power?: string;
  readonly monthlyData?: string;
  readonly mode?: string;
  readonly idleOnly?: boolean;
}

/** The quantities that the meters measure, so that the matching questions can be skipped. */
export interface Metered {
  readonly power: boolean;
  readonly battery: boolean;
  /** A meter for grid or solar power has no value now, such as an inverter at night. */
  readonly isPowerMeterSilent?: boolean;
  /** The home's location, read from Home Assistant's settings. */
  readonly place?: HomeLocationAnswer | undefined;
}
const NOTHING: Metered = { power: false, battery: false };

export type { Answers };

/** Prompts the user, showing `usual` as the default answer. */
export type Ask = (question: string, usual: string) => Promise<string>;

/** Reads an option, or asks for it until the answer is valid, or takes its default. */
type Answer = <T>(
  flag: string,
  given: string | undefined,
  question: string,
  usual: string | undefined,
  read: (flag: string, text: string) => T,
) => Promise<T>;

const answerWith =
  (ask: Ask | undefined): Answer =>
  async (flag, given, question, usual, read) => {
    if (given !== undefined) return read(flag, given);
    if (ask === undefined) {
      if (usual === undefined) throw missing(flag);
      return read(flag, usual);
    }
    for (let refusal = ''; ;) {
      const text = (await ask(`${refusal}${question}`, usual ?? '')).trim() || (usual ?? '');
      try {
        if (text !== '') return read('The answer', text);
      } catch (error) {
        if (!(error instanceof HelioError)) throw error;
        refusal = `${error.message}\n`;
      }
    }
  };

async function askLocation(
  flags: Flags,
  answer: Answer,
  known: HomeLocationAnswer | undefined,
): Promise<Pick<Answers, 'placeLabel' | 'latitudeDeg' | 'longitudeDeg' | 'timeZone'>> {
  if (flags.town !== undefined && (flags.lat ?? flags.lon) !== undefined)
    throw new HelioError(
      'HELIO-1006',
      'Both --town and coordinates are given.',
      'Use either --town, or --lat and --lon.',
    );
  const timeZone = flags.timeZone ?? known?.timeZone ?? systemTimeZone();
  const guess = timeZoneLocation(timeZone);
  const place: HomeLocationAnswer =
    flags.lat !== undefined
      ? { latitudeDeg: parseDegrees('--lat', flags.lat, 90) }
      : flags.town === undefined && known !== undefined
        ? known
        : await answer(
            flags.town === undefined ? '--lat' : '--town',
            flags.town,
            'Where is the home? A town, or latitude and longitude',
            guess && `${guess.latitudeDeg}, ${guess.longitudeDeg}`,
            (flag, text) => parsePlace(flag, text, timeZone),
          );
  const longitudeDeg = await answer(
    '--lon',
    flags.lon ?? place.longitudeDeg?.toString(),
    'Longitude (east is positive)',
    guess && String(guess.longitudeDeg),
    (flag, text) => parseDegrees(flag, text, 180),
  );
  return {
    placeLabel: place.label,
    latitudeDeg: place.latitudeDeg,
    longitudeDeg,
    timeZone: flags.timeZone ?? place.timeZone ?? timeZone,
  };
}

function parseGridRegion(flag: string, text: string): GridRegion | undefined {
  // Utilities write their names as PG&E and SDG&E.
  const typed = text.toUpperCase().replace(/[&\s]/g, '');
  const region = GRID_REGIONS.find((each) => each === typed);
  if (region !== undefined || typed === 'NONE') return region;
  throw new HelioError(
    'HELIO-1006',
    `${flag} ${text} is not a grid region with a public signal.`,
    `Use none, or one of: ${GRID_REGIONS.map((each) => `${each} (${REGION_NAMES[each]})`).join(', ')}.`,
  );
}

/** Asks only where a signal is available without an account. */
async function askGridRegion(given: string | undefined, answer: Answer, proposed: GridRegion | undefined) {
  if (given === undefined && proposed === undefined) return undefined;
  const others = proposed === 'GB' ? 'GB' : GRID_REGIONS.filter((each) => each !== 'GB').join(', ');
  const question = `Your electricity grid, for live data on its emissions: probably ${REGION_NAMES[proposed!]} (${others}, or none)`;
  return answer('--grid-region', given, question, proposed, parseGridRegion);
}

/** Without a terminal (`ask`), omitted options take defaults. Throws HELIO-1006 naming a missing or invalid one. */
export async function askAll(flags: Flags, ask: Ask | undefined, metered: Metered = NOTHING): Promise<Answers> {
  const answer = answerWith(ask);
  const location = await askLocation(flags, answer, metered.place);
  const gridRegion = await askGridRegion(flags.gridRegion, answer, regionAt(location));
  // If a meter measures the home's power, the panels need no description.
  const defaultRoof = ask === undefined && !metered.power ? undefined : 'none';
  const roofW =
    metered.power && flags.pvPeak === undefined
      ? 0
      : await answer(
          '--pv-peak',
          flags.pvPeak,
          'Peak power of the solar panels (such as 8 kW, or none)',
          defaultRoof,
          parsePower,
        );
  const south = location.latitudeDeg >= 0 ? 'south' : 'north';
  const tiltDeg =
    roofW === 0
      ? 0
      : await answer('--tilt', flags.tilt, 'Tilt of the panels in degrees (0 is flat)', '30', (flag, text) =>
          parseShareOf(flag, text, 90),
        );
  const facingDeg =
    roofW === 0
      ? []
      : await answer(
          '--facing',
          flags.facing,
          'Direction of the panels (such as south, or east and west)',
          south,
          parseFacing,
        );
  const exportLimitW = exportLimitOf(flags, roofW);
  const batteryWh =
    metered.battery && flags.battery === undefined
      ? 0
      : await answer('--battery', flags.battery, 'Battery capacity (such as 10 kWh, or none)', 'none', parseEnergy);
  const reservePercent =
    batteryWh === 0 && flags.reserve === undefined
      ? DEFAULT_RESERVE_PERCENT
      : await answer(
          '--reserve',
          flags.reserve,
          'Battery charge reserved for the home, in percent',
          String(DEFAULT_RESERVE_PERCENT),
          parsePercent,
        );
  const quiet = await answer(
    '--quiet-hours',
    flags.quietHours,
    'Quiet hours without training (such as 22:00-06:00, or none)',
    'none',
    parseHours,
  );
  const trainW = await answer(
    '--power',
    flags.power,
    'Power draw of this machine at full load (such as 300 W)',
    '200 W',
    parseWatts,
  );
  const hasMeter = metered.power || metered.isPowerMeterSilent === true;
  const hasSun = roofW > 0 || hasMeter;
  const hasBattery = (batteryWh > 0 || metered.battery) && reservePercent < 100;
  const isBatteryMetered = hasMeter || metered.battery;
  const lacks: Partial<Record<Mode, string | undefined>> = {
    sun: hasSun ? undefined : 'solar panels',
    'sun-and-battery': !hasSun
      ? 'solar panels'
      : !hasBattery
        ? 'a battery that training may use'
        : isBatteryMetered
          ? undefined
          : 'a meter for the battery',
    waste: exportLimitW !== undefined && hasMeter ? undefined : 'a grid meter and --export-limit',
  };
  const offered = MODES.filter((mode) => lacks[mode] === undefined);
  const defaultMode: Mode = !hasSun ? 'always' : offered.includes('sun-and-battery') ? 'sun-and-battery' : 'sun';
  const mode = await answer(
    '--mode',
    flags.mode,
    `When may it train? ${offered.join(', ')}`,
    defaultMode,
    (flag, text) => {
      const chosen = parseMode(flag, text);
      // A flag is validated with the whole site file. A typed answer is validated now, so that the other answers are
      // not lost.
      if (flags.mode !== undefined || offered.includes(chosen)) return chosen;
      throw new HelioError(
        'HELIO-1006',
        `The mode ${chosen} needs ${lacks[chosen]}.`,
        `Use one of: ${offered.join(', ')}.`,
      );
    },
  );
  const monthlyDataGB = await answer(
    '--monthly-data',
    flags.monthlyData,
    'Internet traffic that training may use each month (such as 200 GB, or unlimited)',
    'unlimited',
    parseDataLimit,
  );
  return {
    ...(monthlyDataGB !== undefined && { monthlyDataGB }),
    name: flags.name ?? 'home',
    ...location,
    ...(gridRegion && { gridRegion }),
    roofW,
    tiltDeg,
    facingDeg,
    ...(exportLimitW === undefined ? {} : { exportLimitW }),
    batteryWh,
    reservePercent,
    quiet,
    trainW,
    mode,
    idleOnly: flags.idleOnly === true,
  };
}

/** Few homes have an export limit, so it has a flag but no question. */
function exportLimitOf({ exportLimit }: Flags, roofW: number): number | undefined {
  if (exportLimit === undefined) return undefined;
  if (roofW === 0)
    throw new HelioError(
      'HELIO-1006',
      '--export-limit needs the size of the solar panels.',
      'Add --pv-peak, such as 8kW.',
    );
  if (/^\s*0\s*(k?w)?\s*$/i.test(exportLimit)) return 0;
  const refusal = (why: string): HelioError =>
    new HelioError(
      'HELIO-1006',
      `--export-limit ${exportLimit} ${why}.`,
      'Use a value such as 4 kW, a share of --pv-peak such as 70%, or 0 if the home may not export.',
    );
  // `none` could mean no limit or no export.
  if (!/\d/.test(exportLimit)) throw refusal('is not a power');
  const percent = /^\s*(\d+)\s*%\s*$/.exec(exportLimit)?.[1];
  const limitW = percent === undefined ? parsePower('--export-limit', exportLimit) : (roofW * Number(percent)) / 100;
  if (limitW > roofW) throw refusal(`is ${limitW} W, more than the panels' ${roofW} W`);
  return limitW;
}

const missing = (flag: string): HelioError =>
  new HelioError(
    'HELIO-1006',
    `${flag} is missing, and no questions are asked without a terminal or with --yes.`,
    // List all required options at once.
    'Pass the location (--town Berlin, or --lat and --lon) and the size of the panels (--pv-peak 8kW, or --pv-peak none). Every other option has a default.',
  );
