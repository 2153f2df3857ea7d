import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { hash, noise } from '../../../src/energy/grid/noise.ts';
import { syntheticSky, weatherUnder } from '../../../src/energy/grid/weather.ts';
import { ZONES } from '../../../src/energy/grid/zones.ts';
import { type Series, seriesOf } from '../../../src/energy/series.ts';
import { plantPower, solarPlant } from '../../../src/energy/sun/index.ts';
import { CLIMATE_OF } from '../simulation/draw-fleet.ts';
import { FORECAST_ERRORS, forecastFrom } from '../simulation/forecast.ts';

/**
 * The world of FedZero (Wiesner et al. 2024, arXiv 2305.15092; its config.py and scenarios.py): 100 clients in ten power domains of 800 W of panels each,
 * seven days by minutes. Real traces where a folder has them.
 */

export const MINUTES = 7 * 24 * 60;
/** The longest round, and how far forecasts go. */
export const MOST_MINUTES = 60;
const DOMAINS = 10;
const DOMAIN_W = 800;
const MINUTE_MS = 60_000;
/** Images of an epoch: those of CIFAR-100 over 100 clients. */
const EPOCH_IMAGES = 500;
const CLIENTS = 100;
/** Traces are a month long. */
const WEEKS = 4;

/** Watts at work, and images a second, a hundredth of what was measured with each GPU. */
const SIZES = {
  small: { watts: 70, imagesPerS: 1.83 },
  mid: { watts: 300, imagesPerS: 6.39 },
  large: { watts: 700, imagesPerS: 12.37 },
} as const;
type Size = keyof typeof SIZES;

export interface Client {
  readonly name: string;
  readonly domain: number;
  /** On an idle machine. */
  readonly epochsPerMinute: number;
  readonly whPerEpoch: number;
  /** Share of the machine that is free, by the hour. */
  readonly spare: Float64Array;
}

export interface World {
  readonly clients: readonly Client[];
  /** Excess sun of each domain, W by the minute. */
  readonly powerW: readonly Float64Array[];
  readonly seed: number;
  readonly startMs: number;
}

/** @param data folder with real traces; what it lacks is drawn */
export function worldOf(data: string | undefined, seed: number): World {
  const startMs = Date.UTC(2025, 5, 1 + 7 * (seed % WEEKS));
  const table = (file: string): Table | undefined => {
    const full = data === undefined ? undefined : path.join(data, file);
    return full !== undefined && existsSync(full) ? readTable(full) : undefined;
  };
  const sun = table('vessim/solar_example.csv');
  const loads = table('vessim/load_example.csv');
  const known = table('fedzero/clients.csv');
  const sizes = Object.keys(SIZES) as Size[];
  const clients = Array.from({ length: CLIENTS }, (_, i): Client => {
    const domain = known === undefined ? i % DOMAINS : Number(known.rows[i]![0]);
    const size = known === undefined ? sizes[hash(seed, 1, i) % sizes.length]! : (known.rows[i]![2] as Size);
    const { watts, imagesPerS } = SIZES[size];
    const epochsPerMinute = (60 * imagesPerS) / EPOCH_IMAGES;
    return {
      name: `client-${i}`,
      domain,
      epochsPerMinute,
      whPerEpoch: watts / 60 / epochsPerMinute,
      spare: loads === undefined ? drawnSpare(seed, i) : spareOf(loads, i, seed),
    };
  });
  const powerW = Array.from({ length: DOMAINS }, (_, domain) =>
    sun === undefined ? drawnSun(domain, seed, startMs) : sunOf(sun, domain, seed),
  );
  return { clients, powerW, seed, startMs };
}

interface Table {
  readonly rows: readonly (readonly string[])[];
}

function readTable(file: string): Table {
  const [, ...rows] = readFileSync(file, 'utf8')
    .trim()
    .split(/\r?\n/)
    .map((line) => line.split(','));
  return { rows };
}

/** Five-minute shares of the peak, in ten cities; each seed has another week of the month. */
function sunOf({ rows }: Table, domain: number, seed: number): Float64Array {
  const first = (seed % WEEKS) * 7 * 24 * 12;
  return new Float64Array(MINUTES).map((_, m) => DOMAIN_W * Number(rows[first + Math.floor(m / 5)]![domain + 1]));
}

/** Every eighth client has the same week of another machine, some days apart. */
function spareOf({ rows }: Table, client: number, seed: number): Float64Array {
  const first = 24 * ((client + 7 * seed) % 23);
  return new Float64Array(MINUTES / 60).map((_, hour) => 1 - Number(rows[first + hour]![1 + (client % 8)]));
}

function drawnSpare(seed: number, client: number): Float64Array {
  return noise(seed + client, 9, 0.9, 0, MINUTES / 60).map((n) => Math.min(1, Math.max(0, 0.6 + 0.25 * n)));
}

function drawnSun(domain: number, seed: number, startMs: number): Float64Array {
  const { latitudeDeg, longitudeDeg, name } = ZONES[domain]!;
  const place = { latitudeDeg, longitudeDeg, altitudeM: 100 };
  const plant = solarPlant(place, {
    arrays: [{ peakW: DOMAIN_W, tiltDeg: 20, azimuthDeg: latitudeDeg < 0 ? 0 : 180, mounting: 'roof' }],
    inverterW: DOMAIN_W,
  });
  const sky = syntheticSky(place, { climate: CLIMATE_OF[name]!, seed }, startMs, startMs + MINUTES * MINUTE_MS);
  const powerW = new Float64Array(MINUTES);
  for (let m = 0; m < MINUTES; m++) {
    const atMs = startMs + (m + 2.5) * MINUTE_MS;
    powerW[m] = m % 5 === 0 ? plantPower(plant, atMs, weatherUnder(sky, place, atMs)!).acW : powerW[m - 1]!;
  }
  return powerW;
}

/** What each domain expects of the coming hour, W by the minute, as wrong as real forecasts are. The present minute is measured. */
export function forecastOf({ powerW, startMs, seed }: World, minute: number): readonly Float64Array[] {
  return powerW.map((watts, domain) => {
    const truth: Series = seriesOf(
      startMs + minute * MINUTE_MS,
      MINUTE_MS,
      watts.subarray(minute, minute + MOST_MINUTES),
      { quality: 'modelled', method: 'trace' },
    );
    const issued = { issuedMs: truth.startMs, hours: MOST_MINUTES / 60, error: FORECAST_ERRORS.sun };
    const said = forecastFrom(truth, { ...issued, seed: seed + domain }).mid.values;
    said[0] = watts[minute]!;
    return said;
  });
}

export const spareAt = ({ spare }: Client, minute: number): number => spare[Math.floor(minute / 60)] ?? 0;
