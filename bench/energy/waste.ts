import { uniform } from '../../src/api/simulate/core/random.ts';
import { cloudFactor } from '../../src/api/simulate/homes/clouds.ts';
import { parseSite } from '../../src/energy/site/site-file.ts';
import { modelledPvW, plantOf } from '../../src/energy/site/solar.ts';
import { clearSkyWeather } from '../../src/energy/sun/index.ts';
import { liveIn, noisyHousehold, type Outcome } from '../../test/energy/policy/hidden-curtailment.ts';
import type { Figure } from '../common/figures.ts';
import type { Section } from '../common/sections.ts';

const DAY_MS = 24 * 3_600_000;
const SEED = 5;
const BATTERY = { capacityWh: 8_000, chargeW: 4_000, dischargeW: 4_000 };
const HOMES = [
  { id: 'zero-export', peakW: 5_000, exportLimitW: 0 },
  { id: 'zero-export-battery', peakW: 5_000, exportLimitW: 0, battery: BATTERY },
  { id: 'limit-60', peakW: 10_000, exportLimitW: 6_000 },
  { id: 'balcony', peakW: 900, exportLimitW: 0 },
] as const;

/** Mode `waste` in simulated homes whose meters hide the curtailed power, against the model's true curtailment. */
export const waste: Section = {
  id: 'waste',
  figures: async ({ short }) =>
    HOMES.flatMap((home) => figuresOf(home.id, short ? 2 : 14, simulated(home, short ? 2 : 14))),
};

function simulated(home: (typeof HOMES)[number], days: number): Outcome {
  const file = {
    location: { latitudeDeg: 45, longitudeDeg: 0, timeZone: 'UTC' },
    solar: { arrays: [{ peakW: home.peakW, tiltDeg: 30, azimuthDeg: 180 }], exportLimitW: home.exportLimitW },
    ...('battery' in home ? { battery: home.battery } : {}),
    machine: { idleW: 40, trainW: 400 },
    policy: { mode: 'waste' },
  };
  const site = parseSite(JSON.stringify(file), home.id, { isSimulated: true });
  const plant = plantOf(site)!;
  const weatherAt = (atMs: number) => clearSkyWeather(site.location, atMs, 18, 2, cloudFactor(SEED, atMs, 0.4));
  let held = { minute: Number.NaN, sunW: 0 };
  const sunW = (atMs: number): number => {
    const minute = Math.floor(atMs / 60_000);
    // A small cloud takes 60 % of the power in one minute of twenty.
    const shade = uniform(SEED, 7, minute) < 0.05 ? 0.4 : 1;
    if (minute !== held.minute) held = { minute, sunW: shade * (modelledPvW(plant, weatherAt, atMs) ?? 0) };
    return held.sunW;
  };
  const fromMs = Date.UTC(2026, 4, 1);
  return liveIn({ site, fromMs, toMs: fromMs + days * DAY_MS, sunW, loadW: noisyHousehold(SEED, 250) });
}

function figuresOf(id: string, days: number, outcome: Outcome): readonly Figure[] {
  const { wastedWh, usableWh, capturedWh, trainedWh, extraImportWh, lostExportWh } = outcome;
  const kWh = (wh: number): string => `${(wh / 1000).toFixed(2)} kWh`;
  const share = (name: string, wh: number, ofWh: number, note: string): Figure => ({
    id: `energy.waste.${id}.${name}`,
    value: (100 * wh) / ofWh,
    unit: '%',
    target: null,
    met: null,
    note,
  });
  return [
    share(
      'captured',
      capturedWh,
      usableWh,
      `of the ${kWh(usableWh)} that a 400 W machine could use; ${days} simulated days`,
    ),
    share('captured-of-all', capturedWh, wastedWh, `of all ${kWh(wastedWh)} curtailed`),
    share('extra-import', extraImportWh, trainedWh, `of ${kWh(trainedWh)} used for training`),
    share('lost-export', lostExportWh, trainedWh, 'of the same'),
  ];
}
