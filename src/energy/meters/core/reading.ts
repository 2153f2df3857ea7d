import type { HelioError } from '../../../util/errors.ts';
import type { Origin } from '../../figure.ts';

/**
 * The quantities that meters measure, and the unit that each is converted to.
 *
 * Signs: positive grid-power is import, positive battery-power is discharge. pv-power, load-power and compute-power are
 * never negative.
 */
export const QUANTITY_UNITS = {
  'pv-power': 'W',
  'grid-power': 'W',
  'battery-power': 'W',
  /** State of charge of the home's battery. */
  'battery-charge': '%',
  /** Consumption of the whole home, including the island's machine. */
  'load-power': 'W',
  /** Power draw of the island's machine. */
  'compute-power': 'W',
  'pv-energy': 'Wh',
  'import-energy': 'Wh',
  'export-energy': 'Wh',
  'compute-energy': 'Wh',
  /** State of charge of the machine's own battery or UPS. */
  'backup-charge': '%',
  /** 1 while grid power is available, 0 in an outage. */
  mains: 'on/off',
  temperature: 'C',
} as const;

export type Quantity = keyof typeof QUANTITY_UNITS;
export type Unit = (typeof QUANTITY_UNITS)[Quantity];
export const QUANTITIES = Object.keys(QUANTITY_UNITS) as [Quantity, ...Quantity[]];

/** Quantities that can be negative. */
export const SIGNED: ReadonlySet<Quantity> = new Set<Quantity>(['grid-power', 'battery-power']);

/** Cumulative counters, which never decrease. */
export const COUNTERS: ReadonlySet<Quantity> = new Set<Quantity>([
  'pv-energy',
  'import-energy',
  'export-energy',
  'compute-energy',
]);

export interface Reading {
  readonly quantity: Quantity;
  readonly value: number;
  readonly unit: Unit;
  /** Unix time, ms. */
  readonly atMs: number;
  readonly origin: Origin;
}

/** A reading or an error from polling one quantity. `ageMs` is the age of a value that the device pushed earlier. */
export type Outcome =
  | { readonly ok: true; readonly quantity: Quantity; readonly reading: Reading; readonly ageMs?: number }
  | {
      readonly ok: false;
      readonly quantity: Quantity;
      readonly problem: HelioError;
      /** True if the device responds but does not have this component, for example a battery. */
      readonly absent?: boolean;
    };

export interface Meter {
  readonly name: string;
  readonly quantities: readonly Quantity[];
  /** The age after which a reading is stale and counts as unknown. */
  readonly staleAfterMs: number;
  /** The meter reports totals of the whole home, as evcc and Home Assistant do. */
  readonly isAggregator?: boolean;
  /** The `separate` setting: true if no other meter includes this meter's panels and battery. */
  readonly isSeparate?: boolean | undefined;
  /** Warnings for the owner; complete after the first read. */
  readonly notes?: readonly string[];
  /** Device errors do not reject; they are returned as the outcome of each affected quantity. */
  read(): Promise<readonly Outcome[]>;
  close(): Promise<void>;
}

/** Conversions from device units to the units of {@link QUANTITY_UNITS}. */
const CONVERSIONS = {
  W: { unit: 'W', factor: 1, offset: 0 },
  kW: { unit: 'W', factor: 1_000, offset: 0 },
  MW: { unit: 'W', factor: 1e6, offset: 0 },
  mW: { unit: 'W', factor: 1e-3, offset: 0 },
  Wh: { unit: 'Wh', factor: 1, offset: 0 },
  kWh: { unit: 'Wh', factor: 1_000, offset: 0 },
  MWh: { unit: 'Wh', factor: 1e6, offset: 0 },
  '%': { unit: '%', factor: 1, offset: 0 },
  C: { unit: 'C', factor: 1, offset: 0 },
  F: { unit: 'C', factor: 5 / 9, offset: -32 },
  'on/off': { unit: 'on/off', factor: 1, offset: 0 },
} as const;

export type DeviceUnit = keyof typeof CONVERSIONS;
export const DEVICE_UNITS = Object.keys(CONVERSIONS) as [DeviceUnit, ...DeviceUnit[]];

/** @returns undefined for an unsupported unit, such as `VA` */
export const deviceUnit = (text: string): DeviceUnit | undefined => {
  const bare = text.trim().replace(/^°/, '');
  return DEVICE_UNITS.find((unit) => unit === bare);
};

export const unitFits = (quantity: Quantity, unit: DeviceUnit): boolean =>
  CONVERSIONS[unit].unit === QUANTITY_UNITS[quantity];

/** Converts a value from the device's unit. */
export const converted = (value: number, unit: DeviceUnit): number =>
  (value + CONVERSIONS[unit].offset) * CONVERSIONS[unit].factor;
