/** Reads a home's meters during `provide`, while the owner is there to correct them. */

import {
  type Meter,
  MeterSet,
  type Outcome,
  openNamedMeter,
  overlapNotes,
  QUANTITIES,
  type Quantity,
  type Settings,
} from '../../energy/meters/index.ts';
import { sanityFindings } from '../../energy/meters/sanity.ts';
import { type MeterEntry, readSecretFile } from '../../energy/meters/setting-files.ts';
import { HomeAssistantClient, type HomeLocation } from '../../energy/meters/transport/home-assistant-client.ts';
import { metersOf, type Site } from '../../energy/site/site-schema.ts';
import { sunPosition } from '../../energy/sun/index.ts';
import { HelioError } from '../../util/errors.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { tell } from '../common/context.ts';
import type { Metered } from './questions.ts';

export type Readings = Partial<Record<Quantity, number>>;

interface MeterReport {
  readonly outcomes: readonly Outcome[];
  readonly notes: readonly string[];
}

const LOCATION_TIMEOUT_MS = 5_000;
const MAX_MESSAGE_LENGTH = 1_000;

async function readOnce({ template, ...settings }: MeterEntry): Promise<MeterReport> {
  const meter = await openNamedMeter(template, settings as Settings);
  try {
    return { outcomes: await meter.read(), notes: meter.notes };
  } finally {
    await meter.close();
  }
}

/** One line per reading. A problem that affects several quantities is printed once. */
function tellReport(template: string, { outcomes, notes }: MeterReport): void {
  const problems = new Set<string>();
  for (const outcome of outcomes)
    if (outcome.ok)
      tell(`${template}: ${outcome.quantity} ${outcome.reading.value.toFixed(0)} ${outcome.reading.unit}`);
    else if (outcome.absent === true) tell(`${template}: ${outcome.quantity}: not installed`);
    else problems.add(`${outcome.problem.code} ${outcome.problem.message}`);
  for (const line of [...problems, ...notes]) tell(`${template}: ${sanitized(line, MAX_MESSAGE_LENGTH)}`);
}

/**
 * Reads the meters once to find out which setup questions they make unnecessary.
 *
 * @param canEstimate whether the owner has described the panels, or can be asked to
 * @throws HelioError HELIO-6104 for a refused login; a meter's error if no power is measured and none can be estimated
 */
export async function probeMeters(meters: readonly MeterEntry[], canEstimate: boolean): Promise<Metered> {
  const reports: MeterReport[] = [];
  for (const meter of meters) reports.push(await readOnce(meter));
  const outcomes = reports.flatMap((report) => report.outcomes);
  const failures = outcomes.flatMap((outcome) => (outcome.ok || outcome.absent === true ? [] : [outcome]));
  const problems = failures.map(({ problem }) => problem);
  const measures = (quantity: Quantity): boolean => outcomes.some((each) => each.ok && each.quantity === quantity);
  const power = measures('grid-power') || measures('pv-power');
  const fatal = problems.find(({ code }) => code === 'HELIO-6104') ?? (power || canEstimate ? undefined : problems[0]);
  if (fatal !== undefined) throw fatal;
  // Show the failed readings, so that the owner knows why the next questions ask about the solar panels.
  if (!power) for (const [i, report] of reports.entries()) tellReport(meters[i]!.template, report);
  const isPowerMeterSilent = failures.some(({ quantity }) => quantity === 'grid-power' || quantity === 'pv-power');
  return { power, battery: measures('battery-charge'), isPowerMeterSilent };
}

/**
 * The location set in Home Assistant, rounded to about 1 km.
 *
 * @param meter the entry built from `--home-assistant`
 * @returns undefined if it has none or is unreachable; {@link probeMeters} reports why
 */
export async function homeAssistantLocation(meter: MeterEntry): Promise<HomeLocation | undefined> {
  const { scheme, host, port, path = '', token } = meter;
  let client: HomeAssistantClient | undefined;
  try {
    client = await HomeAssistantClient.open(
      'Home Assistant',
      `${scheme}://${host}:${port}${path}`,
      readSecretFile(String(token).slice(1), 'the token of Home Assistant'),
      { selfSigned: false, timeoutMs: LOCATION_TIMEOUT_MS },
    );
    const location = await client.location();
    const rounded = (degrees: number): number => Number(degrees.toFixed(2));
    return (
      location && {
        ...location,
        latitudeDeg: rounded(location.latitudeDeg),
        longitudeDeg: rounded(location.longitudeDeg),
      }
    );
  } catch (error) {
    if (error instanceof HelioError) return undefined;
    throw error;
  } finally {
    client?.close();
  }
}

/** Reads each meter of a site once, and reports implausible values such as a reversed sign or kW for W. */
export async function checkMeters(site: Site): Promise<Readings> {
  const meters: Meter[] = [];
  for (const { template, ...settings } of metersOf(site)) {
    const meter = await openNamedMeter(template, settings as Settings);
    const outcomes = await meter.read().finally(() => meter.close());
    tellReport(template, { outcomes, notes: meter.notes });
    meters.push({ ...meter, read: async () => outcomes });
  }
  // Combine the meters' readings with the same code that a training island uses.
  const set = new MeterSet(meters);
  await set.poll();
  for (const note of overlapNotes(set.held())) tell(sanitized(note, MAX_MESSAGE_LENGTH));
  const readings: Readings = Object.fromEntries(
    QUANTITIES.flatMap((quantity) => set.value(quantity) ?? []).map(({ quantity, value }) => [quantity, value]),
  );
  if (Object.keys(readings).length === 0) return readings;
  const isComplete = set.held().every(({ state }) => state === 'fresh' || state === 'absent');
  const peakW = (site.solar?.arrays ?? []).reduce((sum, array) => sum + array.peakW, 0);
  const findings = sanityFindings({
    readings,
    sunElevationDeg: 90 - sunPosition(site.location, Date.now()).apparentZenithDeg,
    ...(peakW === 0 ? {} : { peakW }),
    averageLoadW: site.household.averageW,
  });
  for (const { what, remedy } of findings) tell(`Check this: ${what} ${remedy}`);
  if (findings.length === 0 && isComplete) tell('The meter readings are consistent.');
  return readings;
}
