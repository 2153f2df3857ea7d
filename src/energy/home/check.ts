import { HelioError } from '../../util/errors.ts';

export interface Bounds {
  readonly min: number;
  readonly max: number;
  readonly unit: string;
  /** One sentence for the error message that tells the user how to fix the value. */
  readonly remedy: string;
}

/** Upper bound for any power value. Also rejects Infinity and NaN. */
export const MAX_POWER_W = 1e9;
export const WATTS: Bounds = {
  min: 0,
  max: MAX_POWER_W,
  unit: 'W',
  remedy: 'Use a value in watts, 0 or more. Omit unknown values instead of passing 0.',
};

/** @throws HelioError HELIO-1010 unless `value` is a number within the bounds */
export function checkNumber(name: string, value: unknown, { min, max, unit, remedy }: Bounds): void {
  if (typeof value === 'number' && value >= min && value <= max) return;
  throw new HelioError(
    'HELIO-1010',
    `${name} is ${String(value)}, which is not from ${min} to ${max} ${unit}.`,
    remedy,
  );
}
