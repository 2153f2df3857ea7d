import { type ErrorCode, HelioError } from '../../util/errors.ts';

/** Valid range of an input, with text for the error message. */
export interface Bounds {
  readonly min: number;
  readonly max: number;
  readonly unit: string;
  /** One sentence for the error message that tells the user how to fix the value. */
  readonly remedy: string;
}

/** @throws HelioError unless `value` is a finite number within the bounds */
export function checkNumber(code: ErrorCode, name: string, value: unknown, { min, max, unit, remedy }: Bounds): void {
  if (typeof value === 'number' && value >= min && value <= max) return;
  throw new HelioError(code, `${name} is ${String(value)}, which is not from ${min} to ${max} ${unit}.`, remedy);
}

/** A lower rated power was probably given in kW. */
const MIN_W = 50;
const MAX_W = 1e9;

/** @throws HelioError unless `value` is a plausible rated power in W; the message points out a likely kW value */
export function checkRatedPower(name: string, value: unknown, example: string): void {
  if (typeof value === 'number' && value > 0 && value < MIN_W)
    throw new HelioError(
      'HELIO-1008',
      `${name} is ${value} W, less than the ${MIN_W} W of the smallest solar system: kW was probably meant.`,
      `Write it in watts: ${value * 1000} for ${value} ${example}.`,
    );
  checkNumber('HELIO-1008', name, value, {
    min: MIN_W,
    max: MAX_W,
    unit: 'W',
    remedy: 'Use the value in watts from the nameplate or data sheet.',
  });
}
