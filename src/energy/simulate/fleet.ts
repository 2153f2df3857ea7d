import type { Home } from '../home/index.ts';

/** One year of hourly data for a grid zone. Lookups past the end wrap around. */
export interface FleetZone {
  readonly name: string;
  readonly averageG: Float64Array;
  /** Undefined if no marginal data is available. */
  readonly marginalG: Float64Array | undefined;
  readonly pricePerKWh: Float64Array;
}

/** One year of hourly mean powers for a home. */
export interface FleetHome {
  readonly name: string;
  readonly zone: FleetZone;
  readonly home: Home;
  readonly pvW: Float64Array;
  readonly loadW: Float64Array;
  /** Mean household load by UTC hour of the day, as learned from the meter. */
  readonly usualLoadW: Float64Array;
  /** Typical solar surplus for the machine by day of the year, Wh, from the location and its mean cloud cover. */
  readonly usualSurplusWh: Float64Array;
  /** Training power above idle. Idle power counts as household load. */
  readonly machineW: number;
  /** Minimum training power. */
  readonly leastW: number;
}

export interface Fleet {
  readonly startMs: number;
  readonly homes: readonly FleetHome[];
  readonly zones: readonly FleetZone[];
}

export const YEAR_HOURS = 8760;

/** Assumed feed-in tariff per kWh. */
export const FEED_IN = 0.08;
