/** The settings that the provider's page edits. Every other key of site.yaml is left as it is. */
import { createHash } from 'node:crypto';
import { z } from 'zod';
import { hoursSchema } from '../energy/policy/policy-schema.ts';
import type { Site } from '../energy/site/site-schema.ts';
import { meterFormSchema, shownSettings } from './meter-form.ts';
import { DEFAULT_PRICE_PER_HOUR } from './overview.ts';

/** The position of a list item in the site file, so that it keeps its comments and other keys. Null if it is new. */
const index = z.int().min(0).max(100).nullable();
const text = z.string().max(300);

/** Checks types and sizes. The site file's own schema checks the values. */
export const siteFormSchema = z.strictObject({
  location: z.strictObject({
    latitudeDeg: z.number(),
    longitudeDeg: z.number(),
    timeZone: z.string().regex(/^[\w/+-]{1,64}$/, 'a time zone, like Europe/Berlin'),
  }),
  arrays: z.array(z.strictObject({ index, peakW: z.number(), tiltDeg: z.number(), azimuthDeg: z.number() })).max(16),
  battery: z.strictObject({ capacityWh: z.number(), reservePercent: z.number() }).nullable(),
  meters: z.array(meterFormSchema).max(16),
  quietHours: z.array(hoursSchema.extend({ index })).max(50),
  trainW: z.number(),
  idleOnly: z.boolean(),
  pricePerHour: z.number(),
  /** A constant electricity price. `other` is a tariff that the page cannot edit. */
  tariff: z.union([z.strictObject({ perKWh: z.number(), currency: z.string().max(3) }), z.literal('other'), z.null()]),
  /** An empty password keeps the stored one. */
  mqtt: z.strictObject({ url: text, user: text, password: text }).nullable(),
});
export type SiteForm = z.output<typeof siteFormSchema>;

export interface SetupResponse {
  /** Null before the first setup. */
  readonly form: SiteForm | null;
  /** Sent back with the form, to detect an edit of the file in the meantime. */
  readonly revision: string | null;
  readonly siteFile: string;
  readonly defaultPricePerHour: number;
}

/** The form of a site, without its passwords and tokens. */
export function formOf({ location, solar, battery, meters, policy, machine, market, grid, mqtt }: Site): SiteForm {
  const { tariff } = grid;
  return {
    location: { latitudeDeg: location.latitudeDeg, longitudeDeg: location.longitudeDeg, timeZone: location.timeZone },
    arrays: (solar?.arrays ?? []).map(({ peakW, tiltDeg, azimuthDeg }, index) => ({
      index,
      peakW,
      tiltDeg,
      azimuthDeg,
    })),
    battery: battery === undefined ? null : { capacityWh: battery.capacityWh, reservePercent: battery.reservePercent },
    meters: meters.map((meter, index) => ({ index, template: meter.template, settings: shownSettings(meter) })),
    quietHours: policy.quietHours.map((hours, index) => ({ index, ...hours })),
    trainW: machine.trainW,
    idleOnly: policy.idleOnly,
    pricePerHour: market?.pricePerHour ?? DEFAULT_PRICE_PER_HOUR,
    tariff:
      tariff?.kind === 'constant' ? { perKWh: tariff.perKWh, currency: tariff.currency } : tariff ? 'other' : null,
    mqtt: mqtt === undefined ? null : { url: mqtt.url, user: mqtt.user ?? '', password: '' },
  };
}

export const revisionOf = (site: Site): string =>
  createHash('sha256')
    .update(JSON.stringify(formOf(site)))
    .digest('base64url');
