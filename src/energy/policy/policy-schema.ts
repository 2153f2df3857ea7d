import { z } from 'zod';
import { pricePerKWhSchema } from '../../exchange/protocol/forecast.ts';

/** Schema of the `policy` section of site.yaml: when the machine may train. Optional rules are disabled until set. */

export const MODES = ['off', 'sun', 'sun-and-battery', 'always', 'waste'] as const;
export type Mode = (typeof MODES)[number];

export const WEEKDAYS = ['mon', 'tue', 'wed', 'thu', 'fri', 'sat', 'sun'] as const;
export type Weekday = (typeof WEEKDAYS)[number];

const percent = z.number().min(0).max(100);
const powerW = z.number().min(0).max(1_000_000);
const minutes = z.number().min(0).max(1_440);
const time = z
  .string()
  .regex(/^([01]\d|2[0-3]):[0-5]\d$|^24:00$/, 'a time like 07:30')
  .describe('Local time at the site, as HH:MM (07:30).');

export const hoursSchema = z.strictObject({
  days: z
    .array(z.enum(WEEKDAYS))
    .min(1)
    .max(7)
    .optional()
    .describe('Weekdays on which the window starts. Default: every day.'),
  from: time,
  to: time.describe('Local time at which the window ends, as HH:MM. A time before `from` is on the next day.'),
});
export type Hours = z.output<typeof hoursSchema>;

const mbitPerS = z.number().min(0.05).max(1_000_000);
const caps = {
  maxUpMbitPerS: mbitPerS.optional().describe('Upload bandwidth limit, Mbit/s. Default: unlimited.'),
  maxDownMbitPerS: mbitPerS.optional().describe('Download bandwidth limit, Mbit/s. Default: unlimited.'),
};

const linkSchema = z.strictObject({
  ...caps,
  hours: z
    .array(z.strictObject({ ...hoursSchema.shape, ...caps }))
    .max(50)
    .default([])
    .describe('Time windows with different bandwidth limits. If windows overlap, the lowest limit applies.'),
});

export const policySchema = z.strictObject({
  mode: z
    .enum([...MODES, 'sun-only', 'sun-battery'])
    .transform((mode): Mode => (mode === 'sun-only' ? 'sun' : mode === 'sun-battery' ? 'sun-and-battery' : mode))
    .prefault('sun')
    .describe(
      'When to train. off: never. sun: on solar surplus. sun-and-battery: on solar surplus or on the battery (see batteryStartPercent). always: whenever no other rule blocks training. waste: only on solar power curtailed at solar.exportLimitW, or at a negative price. sun-only and sun-battery are aliases.',
    ),
  gridSharePercent: percent
    .default(0)
    .describe(
      'In the sun modes, the share of training power that may come from the grid, %. Allows training on a small surplus.',
    ),
  unmeteredMarginPercent: z
    .number()
    .min(0)
    .max(500)
    .default(100)
    .describe(
      'Without a grid meter, the margin for clouds and appliances that the estimated surplus must exceed, as a share of the default, %. A smaller margin trains longer, and buys more grid power.',
    ),
  batteryFirst: z
    .boolean()
    .default(true)
    .describe('In mode sun, charge the battery before using solar surplus for training.'),
  batteryStartPercent: percent
    .default(60)
    .describe('In mode sun-and-battery, the state of charge at which training on the battery starts, %.'),
  batteryStopPercent: percent
    .default(30)
    .describe(
      'In mode sun-and-battery, the state of charge at which training on the battery stops, %. The battery reserve applies if it is higher.',
    ),
  maxIntensityGPerKWh: z
    .number()
    .positive()
    .max(5_000)
    .optional()
    .describe('Use grid power only while its carbon intensity is below this value, gCO2e/kWh.'),
  maxPricePerKWh: pricePerKWhSchema
    .optional()
    .describe('Use grid power only while its price per kWh is at or below this value.'),
  idleOnly: z
    .boolean()
    .default(false)
    .describe('Train only while the machine is idle. On user activity, training pauses and frees its memory.'),
  idleAfterS: z
    .number()
    .min(1)
    .max(86_400)
    .default(120)
    .describe('Time without user input after which the machine counts as idle, seconds.'),
  yieldGpu: z
    .boolean()
    .default(true)
    .describe('Pause while another program, such as a game, uses the GPU that trains, and for idleAfterS afterwards.'),
  quietHours: z.array(hoursSchema).max(50).default([]).describe('Time windows in which training is paused.'),
  maxTemperatureC: z
    .number()
    .min(-20)
    .max(120)
    .optional()
    .describe('Pause while the temperature that a meter measures is above this value, °C.'),
  maxDeviceTemperatureC: z
    .number()
    .min(40)
    .max(110)
    .optional()
    .describe(
      'Pause when the GPU or CPU is hotter than this, °C, until it is 5 °C cooler. Reads NVIDIA GPUs, and on Linux also AMD and Intel GPUs and CPUs.',
    ),
  monthlyDataGB: z
    .number()
    .positive()
    .max(1e6)
    .optional()
    .describe('Pause after this much traffic (upload plus download) in a calendar month, GB.'),
  link: linkSchema.optional().describe('Bandwidth limits for training traffic.'),
  powerCapW: powerW.optional().describe('Maximum power draw of the machine while training, W.'),
  trainInOutage: z
    .boolean()
    .default(false)
    .describe('Train on solar surplus during a grid outage. The battery stays reserved for the household.'),
  startDelayS: z
    .number()
    .min(0)
    .max(3_600)
    .default(60)
    .describe('How long a sufficient surplus must last before training starts, seconds.'),
  stopDelayS: z
    .number()
    .min(0)
    .max(3_600)
    .default(180)
    .describe('How long the surplus must be insufficient before training stops, seconds.'),
  minOnMinutes: minutes
    .default(10)
    .describe('Minimum training time before a low surplus stops training, minutes. Other rules stop it at once.'),
  minOffMinutes: minutes
    .default(20)
    .describe('Minimum pause after a low surplus stopped training, minutes. Limits restarts on cloudy days.'),
  importToleranceWh: z
    .number()
    .min(0)
    .max(10_000)
    .default(15)
    .describe(
      'Grid import beyond the allowed share that is tolerated before training stops, Wh. Bridges short load spikes. In mode waste, the hourly energy budget of probes.',
    ),
});
export type Policy = z.output<typeof policySchema>;

export const DEFAULT_POLICY: Policy = policySchema.parse({});
