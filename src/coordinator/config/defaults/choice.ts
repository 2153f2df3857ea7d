import { isDeepStrictEqual } from 'node:util';

/** Default values for some keys of a run file's section, which is '' for the top level. Undefined leaves a key unset. */
export interface Choice {
  readonly reason: string;
  readonly section: string;
  readonly values: object;
  /** Tells the user, when the run starts, about an effect of the file's keys that they may not expect. */
  readonly notice?: string | undefined;
}

/** Later choices override earlier ones. */
export type Choices = readonly (Choice | false)[];

/** The reason for a value that does not depend on the run, or that the run does not use. */
export const GENERAL = 'the general default';

export const because = (reason: string, section: string, values: object, notice?: string): Choice => ({
  reason,
  section,
  values,
  notice,
});

/** Whether a file sets a key to another value than its default. Only such a value may change other defaults. */
export function isOwn(written: unknown, usual: unknown): boolean {
  // The user sees 0.8 × 0.0002 as 0.00016.
  if (typeof written === 'number' && typeof usual === 'number') return Math.abs(written - usual) > 1e-9 * usual;
  return written !== undefined && !isDeepStrictEqual(written, usual);
}

type Range = readonly [number, number];

/** Joins two measured settings without a step: a straight line on logarithmic axes, which is constant outside `xs`. */
export function interpolate(x: number, [x0, x1]: Range, [y0, y1]: Range): number {
  if (x <= x0 || x >= x1) return x <= x0 ? y0 : y1;
  return y0 * (y1 / y0) ** (Math.log(x / x0) / Math.log(x1 / x0));
}

export const twoDigits = (value: number): number => Number(value.toPrecision(2));
