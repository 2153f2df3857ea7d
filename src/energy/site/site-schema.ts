import { z } from 'zod';
import { publicProfileSchema } from '../../exchange/protocol/public-profile.ts';
import { isTimeZone } from '../../util/formats/time-zones.ts';
import { policySchema } from '../policy/policy-schema.ts';
import { MODULES, MOUNTINGS } from '../sun/system.ts';
import { gridOperatorSchema } from './grid-operator-schema.ts';
import { evccAddress, intensitySchema, tariffSchema, weatherSchema } from './sources-schema.ts';

/** Schema of `site.yaml`, for a home, lab or data center. The type, validator and JSON Schema derive from it. */

const powerW = z.number().min(0).max(10_000_000);

export const SLEEP_MODES = ['never', 'between-windows', 'between-jobs'] as const;

const arraySchema = z.strictObject({
  peakW: powerW.min(1).describe('Rated DC power of the array, W (8000 for 8 kWp).'),
  tiltDeg: z.number().min(0).max(90).describe('Tilt from the horizontal, degrees: 0 is flat, 90 is vertical.'),
  azimuthDeg: z
    .number()
    .min(0)
    .max(360)
    .describe('Direction that the panels face, degrees clockwise from north: 90 east, 180 south, 270 west.'),
  mounting: z.enum(MOUNTINGS).default('roof').describe('Mounting type. It determines the cooling of the panels.'),
  module: z.enum(MODULES).optional().describe('Module type. Default: standard.'),
  horizonDeg: z
    .array(z.number().min(0).max(90))
    .min(1)
    .max(360)
    .optional()
    .describe('Horizon elevation from hills and buildings, degrees, for equal sectors clockwise from north.'),
});

export const siteSchema = z.strictObject({
  name: z
    .string()
    .regex(/^[a-z0-9][a-z0-9-]{0,62}$/, 'up to 63 lower-case letters, digits and dashes')
    .default('home')
    .describe('Name of the site, also used as its island name.'),
  publicProfile: z
    .strictObject(publicProfileSchema.shape)
    .optional()
    .describe('Consent to be named on the public page of any run that this site trains. Default: anonymous.'),
  location: z
    .strictObject({
      latitudeDeg: z.number().min(-90).max(90).describe('Latitude, degrees. North is positive.'),
      longitudeDeg: z.number().min(-180).max(180).describe('Longitude, degrees. East is positive.'),
      altitudeM: z.number().min(-500).max(9_000).default(0).describe('Altitude above sea level, m.'),
      timeZone: z
        .string()
        .max(64)
        .refine(isTimeZone, 'an IANA time zone, like Europe/Berlin')
        .default('UTC')
        .describe('IANA time zone for quiet hours and tariffs, such as Europe/Berlin.'),
      onMap: z
        .boolean()
        .default(false)
        .describe('Share the location with runs for their map, rounded to a whole degree (about 100 km).'),
    })
    .describe('Location of the site.'),
  solar: z
    .strictObject({
      arrays: z.array(arraySchema).min(1).max(16).describe('One entry per panel orientation.'),
      inverterW: powerW.min(1).optional().describe('Maximum AC power of the inverter, W. Default: total peakW ÷ 1.2.'),
      lossPercent: z
        .number()
        .min(0)
        .max(99)
        .optional()
        .describe('System losses from soiling, wiring and aging, %. Default: 14.08.'),
      exportLimitW: powerW
        .optional()
        .describe('Feed-in limit, W. Solar power above it is curtailed unless training uses it.'),
    })
    .optional()
    .describe('The PV system.'),
  battery: z
    .strictObject({
      capacityWh: z.number().min(1).max(1e9).describe('Usable capacity, Wh (10000 for 10 kWh).'),
      chargeW: powerW.min(1).describe('Maximum charging power, W.'),
      dischargeW: powerW.min(1).describe('Maximum discharging power, W.'),
      roundTripEfficiency: z
        .number()
        .min(0.3)
        .max(1)
        .default(0.9)
        .describe('Share of the charged energy that is available for discharge, 0.3 to 1.'),
      reservePercent: z
        .number()
        .min(0)
        .max(100)
        .default(20)
        .describe('State of charge that training never goes below, %.'),
      outageHours: z
        .number()
        .min(0)
        .max(168)
        .default(0)
        .describe('Raises the reserve to cover the average household load during an outage of this length, hours.'),
    })
    .optional()
    .describe('The home battery.'),
  household: z
    .strictObject({ averageW: powerW.default(400).describe('Average household load excluding this machine, W.') })
    .prefault({})
    .describe('Consumption of the household.'),
  grid: z
    .strictObject({
      zone: z
        .string()
        .regex(/^[A-Za-z0-9_-]{1,32}$/)
        .optional()
        .describe('Grid zone, such as DE or US-CAL-CISO.'),
      intensity: intensitySchema.prefault({ kind: 'constant' }).describe("Source of the grid's carbon intensity."),
      tariff: tariffSchema.optional().describe('Source of electricity prices.'),
      feedInPerKWh: z
        .number()
        .min(0)
        .max(10_000)
        .optional()
        .describe(
          "What exported power earns per kWh, in the tariff's currency. The provider's page shows what training forgoes.",
        ),
      importLimitW: powerW.optional().describe('Maximum grid import of the connection, W. Default: unlimited.'),
    })
    .prefault({})
    .describe('The grid connection.'),
  weather: weatherSchema
    .prefault({ kind: 'clear-sky' })
    .describe('Source of weather data for modelling and forecasting PV power.'),
  machine: z
    .strictObject({
      idleW: powerW.default(40).describe('Power draw of the machine when idle, W.'),
      trainW: powerW.gt(0).default(200).describe('Power draw of the machine while training without a power cap, W.'),
      minTrainW: powerW
        .optional()
        .describe(
          'Minimum training power, W. Below it, a power cap increases the energy per token. Default: 60 % of trainW.',
        ),
      sleep: z
        .enum(SLEEP_MODES)
        .default('never')
        .describe(
          'When Heliotrope may suspend the unused machine, with a wake timer. between-windows: while the policy allows no training. between-jobs: also while a market has no work for it.',
        ),
      sleepW: powerW.default(3).describe('Power draw of the machine when suspended, W.'),
      gpuPowerLimit: z
        .boolean()
        .default(false)
        .describe('Enforce power caps through the NVIDIA GPU power limit, in addition to pauses. Requires root.'),
      gpuPowerSearch: z
        .boolean()
        .default(false)
        .describe(
          'Search for the NVIDIA GPU power limit with the fewest joules per token that meets the deadline. Requires root.',
        ),
      device: z
        .enum(['auto', 'cpu'])
        .default('auto')
        .describe('auto trains on the GPU if one works; cpu never uses the GPU. --device overrides it.'),
      threads: z
        .int()
        .min(1)
        .max(1_024)
        .optional()
        .describe('CPU threads to use. Default: all. --threads overrides it.'),
      diskGB: z
        .number()
        .min(1)
        .max(1e6)
        .default(60)
        .describe('Disk space for base models, checkpoints and cached data, GB. A run that needs more is refused.'),
      embodiedKg: z.number().min(0).max(1e6).optional().describe('Embodied emissions of the machine, kgCO2e.'),
      lifetimeYears: z
        .number()
        .positive()
        .max(30)
        .default(4)
        .describe('Lifetime over which the embodied emissions are amortized, years.'),
    })
    .prefault({})
    .describe('The machine that trains.'),
  meters: z
    .array(
      z.looseObject({
        template: z
          .string()
          .max(200)
          .describe('Name of a built-in meter template (see heliotrope meters list), or the path of your own.'),
      }),
    )
    .max(16)
    .default([])
    .describe(
      "Devices that measure the site's power. Each entry has a template and that template's settings, such as host.",
    ),
  signals: z
    .strictObject({
      port: z
        .int()
        .min(0)
        .max(65_535)
        .default(7421)
        .describe('TCP port for PUT /v1/limit, which limits training power or pauses training after the current step.'),
      token: z
        .string()
        .min(16)
        .max(200)
        .optional()
        .describe('Token that lets other machines send limits. Without it, only this machine can.'),
    })
    .optional()
    .describe('An HTTP endpoint through which an energy manager, evcc or a script can limit training.'),
  evcc: z
    .strictObject({
      ...evccAddress,
      vehiclesFirst: z
        .boolean()
        .default(true)
        .describe('Give solar-charging vehicles (evcc mode smart, formerly pv and minpv) priority over training.'),
      cheapHours: z
        .boolean()
        .default(false)
        .describe('Also train on grid power while evcc charges below its smart cost limit.'),
    })
    .optional()
    .describe(
      'Integration with evcc: its meters measure the site, and training uses the surplus left after vehicle charging.',
    ),
  gridOperator: gridOperatorSchema
    .optional()
    .describe('A grid operator whose demand response events limit or pause training.'),
  mqtt: z
    .strictObject({
      url: z
        .string()
        .max(300)
        .refine(
          (url) => /^(mqtts?|wss?):\/\/[^/@]+(\/|$)/.test(url) && URL.canParse(url),
          'a URL like mqtt://HOST:1883',
        )
        .describe('URL of the broker, such as mqtt://homeassistant.local:1883.'),
      user: z.string().max(200).optional().describe('User name.'),
      password: z.string().max(300).optional().describe('Password.'),
      discoveryPrefix: z
        .string()
        .regex(/^[\w-]{1,64}(\/[\w-]{1,64}){0,3}$/, 'a topic without wildcards')
        .default('homeassistant')
        .describe("Home Assistant's discovery prefix."),
    })
    .optional()
    .describe('An MQTT broker through which the island appears in Home Assistant.'),
  market: z
    .strictObject({
      pricePerHour: z
        .number()
        .min(0)
        .max(1e6)
        .describe('Credits per hour of training, unless --price or --prices is given.'),
    })
    .optional()
    .describe('Renting this machine out on a market.'),
  policy: policySchema.prefault({}).describe('Rules for when the machine may train.'),
});
export type Site = z.output<typeof siteSchema>;
export type SiteFile = z.input<typeof siteSchema>;

/** A site's meters. If `evcc` is configured and no meter uses an evcc template, one is added. */
export function metersOf({ meters, evcc }: Site): Site['meters'] {
  if (evcc === undefined || meters.some(({ template }) => template.startsWith('evcc'))) return meters;
  return [...meters, { template: 'evcc', host: evcc.host, port: evcc.port }];
}
