/** The deprecated options of the public API, most of which have no unit in their names, and their replacements. */
import { HelioError } from '../util/errors.ts';
import type * as api from './types.ts';

interface Options {
  readonly serve: api.ServeOptions;
  readonly join: api.JoinOptions;
  readonly plan: api.PlanOptions;
}

export type OptionAlias = {
  readonly [Operation in keyof Options]: {
    readonly operation: Operation;
    readonly old: keyof Options[Operation];
    readonly standard: keyof Options[Operation];
    /** Converts a value from the standard option's unit to the old one's. Default: 1. */
    readonly factor?: number;
  };
}[keyof Options];

export const OPTION_ALIASES: readonly OptionAlias[] = [
  { operation: 'serve', old: 'wait', standard: 'idleTimeoutS' },
  { operation: 'serve', old: 'lease', standard: 'heartbeatTimeoutS' },
  { operation: 'serve', old: 'linger', standard: 'lingerS' },
  { operation: 'serve', old: 'maxUp', standard: 'maxUplinkMbitPerS', factor: 1e6 },
  { operation: 'join', old: 'dataCache', standard: 'dataCacheGB' },
  { operation: 'join', old: 'patience', standard: 'reconnectTimeoutS' },
  { operation: 'join', old: 'maxUp', standard: 'maxUplinkMbitPerS', factor: 1e6 },
  { operation: 'join', old: 'maxDown', standard: 'maxDownlinkMbitPerS', factor: 1e6 },
  { operation: 'plan', old: 'context', standard: 'sequenceLength' },
  { operation: 'plan', old: 'up', standard: 'uplinkMbitPerS' },
  { operation: 'plan', old: 'down', standard: 'downlinkMbitPerS' },
  { operation: 'plan', old: 'latency', standard: 'roundTripMs' },
  { operation: 'plan', old: 'hostLink', standard: 'hostBandwidthMbitPerS' },
  { operation: 'plan', old: 'hostSpeed', standard: 'hostMergeSpeed' },
  { operation: 'plan', old: 'deadline', standard: 'deadlineS' },
  { operation: 'plan', old: 'for', standard: 'objective' },
  { operation: 'plan', old: 'carbon', standard: 'gCO2ePerKWh' },
  { operation: 'plan', old: 'powerPrice', standard: 'pricePerKWh' },
  { operation: 'plan', old: 'rent', standard: 'rentPerHour' },
  { operation: 'plan', old: 'hours', standard: 'hoursPerDay' },
];

/**
 * Converts validated options to the old names and units, which the code that is shared with the CLI reads.
 *
 * @throws HelioError HELIO-1006 if an option is given under both names
 */
export function withOldNames<T extends object>(operation: keyof Options, options: T): T {
  const converted = { ...options } as Record<string, unknown>;
  for (const { old, standard, factor } of OPTION_ALIASES.filter((alias) => alias.operation === operation)) {
    const value = converted[standard];
    delete converted[standard];
    if (value === undefined) continue;
    if (converted[old] !== undefined)
      throw new HelioError(
        'HELIO-1006',
        `options.${standard} and options.${old} are both given.`,
        `Remove ${old}, which is deprecated.`,
      );
    converted[old] = factor === undefined ? value : factor * Number(value);
  }
  return converted as T;
}
