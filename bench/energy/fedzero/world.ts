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
 * FedZero's scenario (Wiesner et al. 2024, arXiv 2305.15092; its config.py and scenarios.py): 100 clients in ten power
 * domains with 800 W of solar panels each, for seven days in one-minute steps. Uses real traces if available.
 */

export const MINUTES = 7 * 24 * 60;
/** Maximum round length and forecast horizon. */
export const MAX_ROUND_MINUTES = 60;
const DOMAINS = 10;
const DOMAIN_W = 800;
const MINUTE_MS = 60_000;
/** Images per epoch: CIFAR-100 split over 100 clients. */
const EPOCH_IMAGES = 500;
const CLIENTS = 100;
/** Traces are a month long. */
const WEEKS = 4;

/** Power under load, and throughput at a hundredth of the value measured for each GPU. */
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
  /** Spare fraction of the machine's capacity, per hour. */
  readonly spare: Float64Array;
}

export interface World {
  readonly clients: readonly Client[];
  /** Surplus solar power of each domain, per minute. */
  readonly powerW: readonly Float64Array[];
  readonly seed: number;
  readonly startMs: number;
}

/** @param data folder with real traces; missing traces are synthesized */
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

/** The trace has five-minute fractions of peak power for ten cities. The seed selects the week. */
function sunOf({ rows }: Table, domain: number, seed: number): Float64Array {
  const first = (seed % WEEKS) * 7 * 24 * 12;
  return new Float64Array(MINUTES).map((_, m) => DOMAIN_W * Number(rows[first + Math.floor(m / 5)]![domain + 1]));
}

/** Clients share eight machine load traces, each at a different offset in days. */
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

/** Each domain's power forecast for the next hour, per minute, with realistic errors. The current minute is exact. */
export function forecastOf({ powerW, startMs, seed }: World, minute: number): readonly Float64Array[] {
  return powerW.map((watts, domain) => {
    const truth: Series = seriesOf(
      startMs + minute * MINUTE_MS,
      MINUTE_MS,
      watts.subarray(minute, minute + MAX_ROUND_MINUTES),
      { quality: 'modelled', method: 'trace' },
    );
    const issued = { issuedMs: truth.startMs, hours: MAX_ROUND_MINUTES / 60, error: FORECAST_ERRORS.sun };
    const predicted = forecastFrom(truth, { ...issued, seed: seed + domain }).mid.values;
    predicted[0] = watts[minute]!;
    return predicted;
  });
}

export const spareAt = ({ spare }: Client, minute: number): number => spare[Math.floor(minute / 60)] ?? 0;
