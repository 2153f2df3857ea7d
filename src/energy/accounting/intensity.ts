import { z } from 'zod';
import { type Origin, QUALITIES } from '../figure.ts';

const shortText = (maxLength: number) => z.string().min(1).max(maxLength);
/** Free text, truncated to 300 characters so that a long GPU list or error message cannot invalidate a record. */
const description = z
  .string()
  .min(1)
  .overwrite((text) => text.slice(0, 300));
export const originSchema: z.ZodType<Origin> = z.strictObject({
  quality: z.enum(QUALITIES),
  method: description,
  vintage: shortText(60).exactOptional(),
  insteadOf: description.exactOptional(),
});

/** Coal stays below 1,500 g/kWh, so far more indicates a wrong unit. Negative marginal intensity is not supported. */
const gPerKWh = z.number().min(0).max(5_000);
const zone = shortText(60);
const factor = { gPerKWh, zone, origin: originSchema };

/**
 * Average carbon intensity of the grid, for attributional accounting. Scope `lifecycle` includes mining, construction
 * and decommissioning; `direct` is combustion only; `unstated` means that the data source does not say.
 */
export const averageSchema = z.strictObject({
  kind: z.literal('average'),
  scope: z.enum(['lifecycle', 'direct', 'unstated']),
  ...factor,
});
export type AverageIntensity = z.output<typeof averageSchema>;

/** Marginal intensity: the emissions of one more kWh of demand. Used for decisions and counterfactual accounting. */
export const marginalSchema = z.strictObject({ kind: z.literal('marginal'), ...factor });
export type MarginalIntensity = z.output<typeof marginalSchema>;

/** Market-based intensity from a contract or certificate. Never summed with location-based emissions. */
export const contractSchema = z.strictObject({ kind: z.literal('contract'), ...factor });
export type ContractIntensity = z.output<typeof contractSchema>;

/** Average emissions, g. The type prevents passing a marginal intensity. */
export const averageG = (wh: number, { gPerKWh }: AverageIntensity): number => (wh / 1000) * gPerKWh;

/** Marginal emissions, g. */
export const marginalG = (wh: number, { gPerKWh }: MarginalIntensity): number => (wh / 1000) * gPerKWh;

/** Market-based emissions, g. */
export const contractG = (wh: number, { gPerKWh }: ContractIntensity): number => (wh / 1000) * gPerKWh;

/**
 * Lifecycle emissions by generation type, gCO2e/kWh: medians of IPCC AR5 WG3, annex III, table A.III.2 (2014). Solar
 * and wind are nonzero because of embodied emissions.
 */
export const LIFECYCLE_G_PER_KWH = {
  coal: 820,
  gas: 490,
  biomass: 230,
  'solar-utility': 48,
  'solar-rooftop': 41,
  'solar-concentrated': 27,
  geothermal: 38,
  hydro: 24,
  nuclear: 12,
  'wind-onshore': 11,
  'wind-offshore': 12,
} as const;

export const ROOFTOP_PV: AverageIntensity = {
  kind: 'average',
  scope: 'lifecycle',
  gPerKWh: LIFECYCLE_G_PER_KWH['solar-rooftop'],
  zone: 'home',
  origin: { quality: 'assumed', method: 'median of rooftop PV, IPCC AR5 WG3 annex III', vintage: '2014' },
};
