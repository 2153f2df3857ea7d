import { HelioError } from '../../util/errors.ts';
import { parseYaml } from '../../util/formats/yaml-document.ts';
import { LocatedError } from '../../util/located-error.ts';
import { homeOf, reservePercentOf } from './home.ts';
import { siteExample } from './site-examples.ts';
import { metersOf, type Site, siteSchema } from './site-schema.ts';
import { inverterPowerW, plantOf } from './solar.ts';

/** Maximum length of a site file, in characters. */
const MAX_SITE_LENGTH = 200_000;

/**
 * Parses YAML. Throws HELIO-1011 with the file, line and column of an invalid key, or naming conflicting keys.
 * @param isSimulated whether the site is a simulated home, which needs no meters
 */
export function parseSite(source: string, file: string, { isSimulated = false } = {}): Site {
  if (source.length > MAX_SITE_LENGTH)
    throw invalid(`${file} has ${source.length} characters; ${MAX_SITE_LENGTH} at most.`, 'Is it the right file?');
  const site = parseYaml(source, {
    file,
    schema: siteSchema,
    code: 'HELIO-1011',
    published: 'schema/site.schema.json',
    exampleOf: siteExample,
  });
  checkSite(site, file, isSimulated);
  return site;
}

/** @throws HelioError HELIO-1011 for implausible values and conflicting settings */
export function checkSite(site: Site, file: string, isSimulated = false): void {
  for (const check of CHECKS) check(site, file);
  if (site.policy.mode === 'waste') checkWasteMode(site, file, isSimulated);
}

/** Mode `waste` needs prices that can be negative, or an export limit that the panels can exceed and a meter. */
function checkWasteMode(site: Site, file: string, isSimulated: boolean): void {
  if (canBeNegative(site.grid.tariff)) return;
  const refuse = (why: string, remedy: string): HelioError =>
    unusableMode(
      `${file}: policy.mode is waste, but `,
      `${why}, and the site has no tariff with negative prices, so it would never train.`,
      `${remedy}, add a dynamic grid.tariff, or use another mode.`,
    );
  const { solar, machine } = site;
  if (solar?.exportLimitW === undefined)
    throw refuse('no export limit curtails solar power', 'Set solar.exportLimitW (0 for a zero-export inverter)');
  const peakW = solar.arrays.reduce((sum, array) => sum + array.peakW, 0);
  const maxW = Math.round(Math.min(peakW, inverterPowerW(solar)));
  // The machine's idle power is drawn anyway.
  if (maxW - solar.exportLimitW < minTrainPowerW(machine) - machine.idleW)
    throw refuse(
      `solar power of at most ${maxW} W leaves too little above the export limit of ${solar.exportLimitW} W`,
      'Check solar.exportLimitW and solar.inverterW',
    );
  if (!isSimulated && metersOf(site).length === 0)
    throw refuse('no meter shows when solar power is curtailed', 'Add a grid meter (heliotrope meters list)');
}

function canBeNegative(tariff: Site['grid']['tariff']): boolean {
  if (tariff === undefined) return false;
  // Prices from a file or a service are not known in advance.
  if (!('perKWh' in tariff)) return true;
  return tariff.perKWh < 0 || ('periods' in tariff && tariff.periods.some(({ perKWh }) => perKWh < 0));
}

const invalid = (what: string, remedy: string): HelioError => new HelioError('HELIO-1011', what, remedy);
/** The provider's page shows `why` alone, beside the mode. */
const unusableMode = (place: string, why: string, remedy: string): HelioError =>
  new LocatedError('HELIO-1011', place, why, remedy);

/** Checks beyond the schema: values in kW instead of W, and conflicting settings. */
const CHECKS: readonly ((site: Site, file: string) => void)[] = [
  ({ solar, battery, household, grid, machine }, file) => {
    const powers: readonly (readonly [key: string, powerW: number | undefined, leastW: number])[] = [
      ...(solar?.arrays ?? []).map(({ peakW }, i) => [`solar.arrays.${i}.peakW`, peakW, 50] as const),
      ['solar.inverterW', solar?.inverterW, 50],
      ['battery.chargeW', battery?.chargeW, 50],
      ['battery.dischargeW', battery?.dischargeW, 50],
      ['household.averageW', household.averageW, 5],
      ['grid.importLimitW', grid.importLimitW, 50],
      ['machine.trainW', machine.trainW, 3],
    ];
    // Reject tiny powers, which were probably given in kW. Exactly 0 is allowed, as for an empty house.
    for (const [key, powerW, minW] of powers)
      if (powerW !== undefined && powerW > 0 && powerW < minW)
        throw invalid(
          `${file}: ${key} is ${powerW} W, which is implausibly low.`,
          `If you meant ${powerW} kW, write ${powerW * 1000}.`,
        );
  },
  ({ battery }, file) => {
    if (battery !== undefined && battery.capacityWh < 200)
      throw invalid(
        `${file}: battery.capacityWh is ${battery.capacityWh} Wh, which is implausibly small.`,
        `If you meant ${battery.capacityWh} kWh, write ${battery.capacityWh * 1000}.`,
      );
  },
  ({ machine }, file) => {
    const { trainW, idleW, minTrainW } = machine;
    if (idleW >= trainW)
      throw invalid(
        `${file}: machine.idleW is ${idleW} and machine.trainW ${trainW}, but training power must exceed idle power.`,
        'Set trainW to the power draw of the whole machine while it trains.',
      );
    if (minTrainW !== undefined && minTrainW > trainW)
      throw invalid(
        `${file}: machine.minTrainW is ${minTrainW}, more than trainW ${trainW}.`,
        'Lower minTrainW, or remove it.',
      );
  },
  ({ policy, solar, battery, meters, evcc }, file) => {
    const { mode, batteryStartPercent, batteryStopPercent } = policy;
    // Equipment that a meter reports need not be described in the file.
    const hasNoMeter = meters.length === 0 && evcc === undefined;
    if ((mode === 'sun' || mode === 'sun-and-battery') && solar === undefined && hasNoMeter)
      throw unusableMode(
        `${file}: policy.mode is ${mode}, and `,
        'the site has no solar panels and no meter.',
        `Add \`${siteExample('solar')}\`, or use mode: always (\`${siteExample('policy')}\`) with a rule such as maxIntensityGPerKWh.`,
      );
    if (mode === 'sun-and-battery' && battery === undefined && hasNoMeter)
      throw unusableMode(
        `${file}: policy.mode is sun-and-battery, and `,
        'the site has no battery and no meter.',
        `Add \`${siteExample('battery')}\`, or use mode: sun.`,
      );
    if (batteryStopPercent >= batteryStartPercent)
      throw invalid(
        `${file}: policy.batteryStopPercent is ${batteryStopPercent}, and batteryStartPercent ${batteryStartPercent}.`,
        'Set batteryStopPercent below batteryStartPercent.',
      );
  },
  ({ policy, grid }, file) => {
    if (policy.maxPricePerKWh !== undefined && grid.tariff === undefined)
      throw invalid(
        `${file}: policy.maxPricePerKWh is set, and the site has no tariff.`,
        `Add \`tariff\` under \`grid\`. Example: ${siteExample('grid')}`,
      );
  },
  ({ policy, machine }, file) => {
    const { powerCapW } = policy;
    const minPowerW = minTrainPowerW(machine);
    if (powerCapW !== undefined && powerCapW < minPowerW)
      throw invalid(
        `${file}: policy.powerCapW is ${powerCapW}, and the machine does not train below ${minPowerW} W.`,
        `Set it to ${minPowerW} or more, or lower machine.minTrainW.`,
      );
  },
  // The solar and battery models run further checks.
  (site, file) => {
    for (const [part, opened] of [
      ['solar', plantOf],
      ['battery', homeOf],
    ] as const)
      try {
        opened(site);
      } catch (error) {
        if (error instanceof HelioError) throw invalid(`${file}: ${part}: ${error.what}`, error.remedy);
        throw error;
      }
  },
  (site, file) => {
    const { policy, battery } = site;
    if (policy.mode !== 'sun-and-battery' || battery === undefined || reservePercentOf(homeOf(site)) < 100) return;
    const { reservePercent, outageHours } = battery;
    const why =
      reservePercent === 100
        ? 'battery.reservePercent is 100'
        : `battery.outageHours ${outageHours} reserves the whole battery`;
    throw unusableMode(
      `${file}: policy.mode is sun-and-battery, but `,
      `${why}, so training can never use the battery.`,
      'Lower the reserve, or use mode: sun.',
    );
  },
];

/** Share of full power below which a power cap usually increases the energy per token. */
const MIN_POWER_SHARE = 0.6;

/** The machine's minimum training power, W. */
export const minTrainPowerW = ({ trainW, minTrainW, idleW }: Site['machine']): number =>
  minTrainW ?? Math.max(idleW, MIN_POWER_SHARE * trainW);
