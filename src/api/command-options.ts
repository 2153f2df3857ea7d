/** The public API names its options with their units. The code that it shares with the CLI reads the flags' names. */
import type * as api from './types.ts';

const FLAG_NAMES = {
  idleTimeoutS: 'idleTimeout',
  heartbeatTimeoutS: 'heartbeatTimeout',
  lingerS: 'linger',
  maxUplinkMbitPerS: 'maxUp',
  maxDownlinkMbitPerS: 'maxDown',
  dataCacheGB: 'dataCache',
  reconnectTimeoutS: 'reconnectTimeout',
  uplinkMbitPerS: 'up',
  downlinkMbitPerS: 'down',
  roundTripMs: 'latency',
  hostBandwidthMbitPerS: 'hostBandwidth',
  deadlineS: 'deadline',
  gCO2ePerKWh: 'carbon',
  pricePerKWh: 'powerPrice',
  rentPerHour: 'rent',
  hoursPerDay: 'hours',
} as const satisfies Partial<Record<keyof (api.ServeOptions & api.JoinOptions & api.PlanOptions), string>>;
type FlagNames = typeof FLAG_NAMES;
const IN_BITS_PER_S: readonly string[] = ['maxUp', 'maxDown'];

export function asCommandOptions<T extends object>(
  options: T,
): { [K in keyof T as K extends keyof FlagNames ? FlagNames[K] : K]: T[K] } {
  const given = Object.entries(options).filter(([, value]) => value !== undefined);
  return Object.fromEntries(
    given.map(([key, value]) => {
      const name: string = Reflect.get(FLAG_NAMES, key) ?? key;
      return [name, IN_BITS_PER_S.includes(name) ? 1e6 * value : value];
    }),
  ) as never;
}
