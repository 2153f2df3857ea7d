export interface Device {
  readonly name: string;
  /** Peak FLOP/s for dense bf16 with float32 accumulation, which islands use by default on all of these. */
  readonly flopPerS: number;
  readonly memoryBytes: number;
  /** Power limit, W. */
  readonly watts: number;
  /** Rental price per hour in US dollars. */
  readonly rentPerHour: number;
  /** Assumed RAM per GPU. Default: that of a server. */
  readonly hostMemoryBytes?: number;
  /** Set for a gaming card, whose machines lack the interconnect to shard a model among them. */
  readonly isConsumer?: true;
}

/**
 * Specifications from manufacturers' data sheets. Rents are Akash list prices of 20 September 2026; for the RTX 4090,
 * the midpoint of Vast.ai's in May 2026. The RTX 4060's peak and rent are assumed: the RTX 4090's, scaled by cores and clock.
 */
export const DEVICES = {
  'rtx-4060': {
    name: 'RTX 4060',
    flopPerS: 30e12,
    memoryBytes: 8 * 2 ** 30,
    watts: 115,
    rentPerHour: 0.07,
    hostMemoryBytes: 32e9,
    isConsumer: true,
  },
  'rtx-4090': {
    name: 'RTX 4090',
    flopPerS: 165e12,
    memoryBytes: 24 * 2 ** 30,
    watts: 450,
    rentPerHour: 0.38,
    hostMemoryBytes: 64e9,
    isConsumer: true,
  },
  a100: { name: 'A100', flopPerS: 312e12, memoryBytes: 80e9, watts: 400, rentPerHour: 1.71 },
  h100: { name: 'H100', flopPerS: 989e12, memoryBytes: 80e9, watts: 700, rentPerHour: 2.71 },
  h200: { name: 'H200', flopPerS: 989e12, memoryBytes: 141e9, watts: 700, rentPerHour: 4.45 },
  b200: { name: 'B200', flopPerS: 2_250e12, memoryBytes: 180e9, watts: 1_000, rentPerHour: 5 },
} as const satisfies Readonly<Record<string, Device>>;
export type DeviceName = keyof typeof DEVICES;
export const DEVICE_NAMES = Object.keys(DEVICES) as readonly DeviceName[];
