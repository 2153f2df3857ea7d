/** The settings that the provider's page edits. Every other key of site.yaml is left as it is. */
import { createHash } from 'node:crypto';
import { z } from 'zod';
import { WORLD_AVERAGE_G_PER_KWH } from '../../util/carbon.ts';
import { GRID_REGIONS } from '../grid/regions.ts';
import { hoursSchema } from '../policy/policy-schema.ts';
import { type Site, SLEEP_MODES, siteSchema } from '../site/site-schema.ts';
import { meterFormSchema, shownSettings } from './meter-form.ts';
import { DEFAULT_PRICE_PER_HOUR } from './overview.ts';

/** The position of a list item in the site file, so that it keeps its comments and other keys. Null if it is new. */
const index = z.int().min(0).max(100).nullable();
const text = z.string().max(300);

/** Checks types and sizes. The site file's own schema checks the values. */
export const siteFormSchema = z.strictObject({
  /** Any text. It is stored in the form of an island's name. */
  name: text.optional(),
  /** Null means no limit. */
  machine: z
    .strictObject({
      device: z.enum(['auto', 'cpu']),
      threads: z.number().nullable(),
      diskGB: z.number(),
      yieldGpu: z.boolean(),
      monthlyDataGB: z.number().nullable(),
      maxDeviceTemperatureC: z.number().nullable(),
      sleep: z.enum(SLEEP_MODES).optional(),
      gpuPowerSearch: z.boolean().optional(),
    })
    .optional(),
  /** `other` is a source that the page cannot edit. If absent, a first setup proposes one, and a file keeps its own. */
  gridRegion: z.enum([...GRID_REGIONS, 'none', 'other']).optional(),
  feedInPerKWh: z.number().nullable().optional(),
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
export type MachineForm = NonNullable<SiteForm['machine']>;

export interface SetupResponse {
  /** Null before the first setup. */
  readonly form: SiteForm | null;
  /** Sent back with the form, to detect an edit of the file in the meantime. */
  readonly revision: string | null;
  readonly siteFile: string;
  readonly defaultPricePerHour: number;
  readonly defaultMachine: MachineForm;
}

const machineFormOf = ({ machine, policy }: Pick<Site, 'machine' | 'policy'>): MachineForm => ({
  device: machine.device,
  threads: machine.threads ?? null,
  diskGB: machine.diskGB,
  sleep: machine.sleep,
  gpuPowerSearch: machine.gpuPowerSearch,
  yieldGpu: policy.yieldGpu,
  monthlyDataGB: policy.monthlyDataGB ?? null,
  maxDeviceTemperatureC: policy.maxDeviceTemperatureC ?? null,
});

export const DEFAULT_MACHINE = machineFormOf(siteSchema.pick({ machine: true, policy: true }).parse({}));

function gridRegionOf(intensity: Site['grid']['intensity']): SiteForm['gridRegion'] {
  if (intensity.kind === 'midas') return intensity.region;
  if (intensity.kind === 'gb-carbon-intensity') return 'GB';
  return intensity.kind === 'constant' && intensity.gPerKWh === WORLD_AVERAGE_G_PER_KWH ? 'none' : 'other';
}

/** The form of a site, without its passwords and tokens. */
export function formOf({
  name,
  location,
  solar,
  battery,
  meters,
  policy,
  machine,
  market,
  grid,
  mqtt,
}: Site): SiteForm {
  const { tariff } = grid;
  return {
    name,
    machine: machineFormOf({ machine, policy }),
    gridRegion: gridRegionOf(grid.intensity),
    feedInPerKWh: grid.feedInPerKWh ?? null,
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
