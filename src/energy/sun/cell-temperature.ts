import type { Mounting } from './system.ts';

/** A model of PV cell temperature from irradiance, air temperature and wind. */
export type CellModel =
  /** Sandia Array Performance Model: King, Boyson and Kratochvil (2004), equations 11 and 12. */
  | { readonly kind: 'sapm'; readonly a: number; readonly b: number; readonly deltaTC: number }
  /** Faiman (2008): the heat loss coefficient is u0 + u1 × wind, W/(m² K). */
  | { readonly kind: 'faiman'; readonly u0: number; readonly u1: number };

/** Faiman's mean coefficients for seven module types on open racks. */
export const FAIMAN: CellModel = { kind: 'faiman', u0: 25, u1: 6.84 };

/**
 * `rack` (open rack, polymer backsheet) and `roof` (close mount, glass/glass) use Sandia's coefficients. `flat-roof`
 * scales an open rack's heat loss by 0.0208 / 0.026, the ratio of the Ross coefficients in Skoplaki and Palyvos (2008).
 */
export const CELL_MODELS: Readonly<Record<Mounting, CellModel>> = {
  rack: { kind: 'sapm', a: -3.56, b: -0.075, deltaTC: 3 },
  roof: { kind: 'sapm', a: -2.98, b: -0.0471, deltaTC: 1 },
  'flat-roof': { kind: 'faiman', u0: 25 * 0.8, u1: 6.84 * 0.8 },
};

/**
 * @param poaWPerM2 plane-of-array irradiance, before reflection losses
 * @param windMPerS wind speed at 10 m height for SAPM, at the panel for Faiman
 */
export function cellTemperatureC(model: CellModel, poaWPerM2: number, airC: number, windMPerS: number): number {
  switch (model.kind) {
    case 'sapm':
      return airC + poaWPerM2 * Math.exp(model.a + model.b * windMPerS) + (poaWPerM2 / 1000) * model.deltaTC;
    case 'faiman':
      return airC + poaWPerM2 / (model.u0 + model.u1 * windMPerS);
  }
}
