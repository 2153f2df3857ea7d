import type { Quality } from '../../../src/energy/figure.ts';

/** Tooltips for the data quality levels. */
export const QUALITY: Readonly<Record<Quality, string>> = {
  measured: 'read from a meter',
  modelled: 'computed from a model of the machine or the home',
  assumed: 'a typical default value, not a measurement',
};
