import { hash, noise, seedOf } from '../../../src/energy/grid/noise.ts';
import { syntheticGrid } from '../../../src/energy/grid/synthetic.ts';
import type { Climate } from '../../../src/energy/grid/weather.ts';
import { CLIMATES, syntheticSky, weatherUnder } from '../../../src/energy/grid/weather.ts';
import { ZONES, type Zone } from '../../../src/energy/grid/zones.ts';
import { batteryOf, checkHome, type Home, householdShare, NO_BATTERY } from '../../../src/energy/home/index.ts';
import { localTime } from '../../../src/energy/policy/local-time.ts';
import { HOUR_MS } from '../../../src/energy/series.ts';
import { type Fleet, type FleetHome, type FleetZone, YEAR_HOURS } from '../../../src/energy/simulate/fleet.ts';
import { clearSkyWeather, type Place, plantPower, type SolarPlant, solarPlant } from '../../../src/energy/sun/index.ts';

/** Assumed annual mean price per imported kWh. */
const MEAN_PRICE = 0.25;

/** Real traces in place of synthetic ones. */
export interface RealTraces {
  /** gCO2e/kWh of a zone, a year of hours from January 1, UTC. */
  readonly averageG?: (zone: string) => Float64Array | undefined;
  /** Household loads in W: hourly for a year from January 1, in local time. */
  readonly households?: readonly Float64Array[];
}

export interface FleetOptions {
  readonly homesPerZone: number;
  readonly seed: number;
  /** First hour of the year. */
  readonly startMs: number;
  readonly real?: RealTraces;
}

/**
 * Samples homes in the sixteen zones of `grid/` from uniform ranges: 4 to 12 kWp facing the equator, a 5 to 15 kWh
 * battery in three of four homes, 250 to 900 W of household load, a 200 to 500 W machine, and a feed-in limit of 5 kW.
 */
export function drawFleet(options: FleetOptions): Fleet {
  const { startMs, homesPerZone, seed, real } = options;
  const zones: FleetZone[] = [];
  const homes: FleetHome[] = [];
  for (const zone of ZONES) {
    const grid = syntheticGrid(zone, seed, startMs, startMs + YEAR_HOURS * HOUR_MS);
    const measured = real?.averageG?.(zone.name);
    const fleetZone = {
      name: zone.name,
      averageG: measured ?? grid.averageG.values,
      marginalG: measured === undefined ? grid.marginalG.values : undefined,
      pricePerKWh: grid.priceShare.values.map((share) => share * MEAN_PRICE),
    };
    zones.push(fleetZone);
    const clock = wallClock(zone.timeZone, startMs);
    for (let i = 0; i < homesPerZone; i++) homes.push(drawHome(zone, fleetZone, clock, i, options));
  }
  return { startMs, homes, zones };
}

/** Local hour of the day at the midpoint of each hour of the year. */
function wallClock(timeZone: string, startMs: number): Float64Array {
  return new Float64Array(YEAR_HOURS).map((_, i) => localTime(startMs + (i + 0.5) * HOUR_MS, timeZone).minute / 60);
}

function drawHome(
  zone: Zone,
  fleetZone: FleetZone,
  clock: Float64Array,
  index: number,
  { seed, startMs, real }: FleetOptions,
): FleetHome {
  const name = `${zone.name} ${index + 1}`;
  const own = seedOf(name, seed);
  let drawn = 0;
  const between = (min: number, max: number): number => min + (max - min) * uniform(own, drawn++);
  const place: Place = {
    latitudeDeg: zone.latitudeDeg + between(-0.7, 0.7),
    longitudeDeg: zone.longitudeDeg + between(-0.7, 0.7),
    altitudeM: 100,
  };
  const peakW = between(4000, 12_000);
  const capacityWh = between(0, 1) < 0.25 ? 0 : between(5000, 15_000);
  const battery = capacityWh === 0 ? NO_BATTERY : batteryOf(capacityWh, 5000, 5000, 0.9);
  const home: Home = {
    battery,
    reserveWh: 0.2 * capacityWh,
    exportLimitW: 5000,
    importLimitW: Number.POSITIVE_INFINITY,
  };
  checkHome(home);
  const averageW = between(250, 900);
  const machineW = between(200, 500);
  const toEquatorDeg = (place.latitudeDeg < 0 ? 0 : 180) + between(-60, 60);
  const tiltDeg = Math.max(8, 0.75 * Math.abs(place.latitudeDeg));
  const plant = solarPlant(place, {
    arrays: [{ peakW, tiltDeg, azimuthDeg: (toEquatorDeg + 360) % 360, mounting: 'roof' }],
    inverterW: peakW / 1.2,
  });
  const climate = CLIMATE_OF[zone.name]!;
  const sky = syntheticSky(place, { climate, seed }, startMs, startMs + YEAR_HOURS * HOUR_MS);
  const pvW = new Float64Array(YEAR_HOURS);
  for (let i = 0; i < YEAR_HOURS; i++) {
    const atMs = startMs + (i + 0.5) * HOUR_MS;
    pvW[i] = plantPower(plant, atMs, weatherUnder(sky, place, atMs)!).acW;
  }
  const loadW =
    real?.households === undefined
      ? drawnLoad(averageW, clock, own, startMs)
      : realLoad(real.households[Math.floor(uniform(own, drawn++) * real.households.length)]!, zone, clock);
  const usualLoadW = usualDay(loadW);
  return {
    name,
    zone: fleetZone,
    home,
    pvW,
    loadW,
    usualLoadW,
    usualSurplusWh: usualSurplus(plant, CLIMATES[climate].cloudFactor, usualLoadW, machineW, startMs),
    machineW,
    leastW: MIN_POWER_SHARE * machineW,
  };
}

/** Share of full power below which energy per token rises. */
const MIN_POWER_SHARE = 0.6;

const uniform = (seed: number, place: number): number => hash(seed, 77, place) / 2 ** 32;

function drawnLoad(averageW: number, clock: Float64Array, seed: number, startMs: number): Float64Array {
  const habit = noise(seed, 5, 0.7, Math.floor(startMs / HOUR_MS), YEAR_HOURS);
  // Log-normal with σ = 0.4 and mean 1.
  return clock.map((hour, i) => averageW * householdShare(hour) * Math.exp(0.4 * habit[i]! - 0.08));
}

/** Shifts a recorded load trace to local time, and by half a year in the southern hemisphere. */
function realLoad(household: Float64Array, zone: Zone, clock: Float64Array): Float64Array {
  const behind = Math.round(clock[0]! - 0.5) + (zone.latitudeDeg < 0 ? 182 * 24 : 0);
  return household.map((_, i) => household[(i + behind) % YEAR_HOURS]!);
}

const EVERY_DAYS = 5;

/**
 * Daily PV energy minus household load under the climate's mean cloud cover, capped at the machine's demand. Computed
 * for every fifth day.
 */
function usualSurplus(
  plant: SolarPlant,
  cloudFactor: number,
  usualLoadW: Float64Array,
  machineW: number,
  startMs: number,
): Float64Array {
  const householdWh = usualLoadW.reduce((sum, w) => sum + w, 0);
  const surplusWh = new Float64Array(YEAR_HOURS / 24);
  for (let day = 0; day < surplusWh.length; day++) {
    if (day % EVERY_DAYS !== 0) {
      surplusWh[day] = surplusWh[day - 1]!;
      continue;
    }
    let pvWh = 0;
    for (let hour = 0; hour < 24; hour++) {
      const atMs = startMs + (24 * day + hour + 0.5) * HOUR_MS;
      pvWh += plantPower(plant, atMs, clearSkyWeather(plant.place, atMs, 15, 2, cloudFactor)).acW;
    }
    surplusWh[day] = Math.min(24 * machineW, Math.max(0, pvWh - householdWh));
  }
  return surplusWh;
}

function usualDay(loadW: Float64Array): Float64Array {
  const day = new Float64Array(24);
  for (let i = 0; i < YEAR_HOURS; i++) day[i % 24]! += loadW[i]! / (YEAR_HOURS / 24);
  return day;
}

/** The climate (see `grid/weather.ts`) of each zone's reference city. */
export const CLIMATE_OF: Readonly<Record<string, Climate>> = {
  'AU-NSW': 'mediterranean',
  'AU-VIC': 'oceanic',
  'BR-SP': 'tropical',
  'CA-ON': 'continental',
  'CL-SIC': 'mediterranean',
  'DE-LU': 'continental',
  GB: 'oceanic',
  'IN-WE': 'tropical',
  'JP-TK': 'continental',
  KR: 'continental',
  SG: 'tropical',
  'US-CAL-CISO': 'mediterranean',
  'US-MIDA-PJM': 'continental',
  'US-NY-NYIS': 'continental',
  'US-TEX-ERCO': 'mediterranean',
  ZA: 'arid',
};
