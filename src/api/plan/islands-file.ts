import { z } from 'zod';
import { aliasesOf } from '../../util/aliases.ts';
import { WORLD_AVERAGE_G_PER_KWH } from '../../util/carbon.ts';
import { HelioError } from '../../util/errors.ts';
import { parseYaml } from '../../util/formats/yaml-document.ts';
import { DEVICE_NAMES, DEVICES } from './devices.ts';
import type { IslandGroup } from './plan.ts';

/** Schema of `islands.yaml`, the planner's input: groups of islands with their hardware, bandwidth and energy. */

const amount = z.number().positive().max(1e12);

const groupSchema = z.strictObject({
  name: z.string().min(1).max(100).optional().describe('Name of the group, shown in the plan.'),
  count: z.int().min(1).max(1_000_000).optional().describe('Number of islands in the group. Default: 1.'),
  device: z.enum(DEVICE_NAMES).optional().describe('GPU type. Default: h100.'),
  devices: z
    .int()
    .min(1)
    .max(1_000_000)
    .optional()
    .describe('GPUs per island. Default: the fewest that fit the model.'),
  tokensPerS: amount
    .optional()
    .describe('Measured throughput per island, tokens/s. Default: estimated from the GPU data sheet.'),
  uplinkMbitPerS: amount.optional().describe('Upload bandwidth per island, Mbit/s. Default: 1000.'),
  downlinkMbitPerS: amount
    .optional()
    .describe('Download bandwidth per island, Mbit/s. Default: the same as the uplink.'),
  roundTripMs: z
    .number()
    .min(0)
    .max(60_000)
    .optional()
    .describe('Round-trip time to the coordinator, ms. Default: 80.'),
  gCO2ePerKWh: z
    .number()
    .min(0)
    .max(10_000)
    .optional()
    .describe(
      `Carbon intensity of the electricity, gCO2e/kWh. Default: ${WORLD_AVERAGE_G_PER_KWH}, the world average.`,
    ),
  pricePerKWh: z.number().min(0).max(1_000).optional().describe('Electricity price per kWh, US dollars. Default: 0.'),
  rentPerHour: z
    .number()
    .min(0)
    .max(1e6)
    .optional()
    .describe('Rent per GPU and hour, US dollars; 0 for your own hardware. Default: a list price.'),
  hoursPerDay: z
    .number()
    .positive()
    .max(24)
    .optional()
    .describe('Hours per day with energy for training. Default: 24.'),
  isReached: z
    .boolean()
    .optional()
    .describe(
      'Whether other islands can connect to these directly. Assumed only for data center links; a home router needs port forwarding.',
    ),
});
export type DescribedIslands = z.output<typeof groupSchema>;

export const islandsSchema = z.strictObject({ islands: z.array(groupSchema).min(1).max(100) });

const DEFAULTS = {
  count: 1,
  device: 'h100',
  uplinkMbitPerS: 1_000,
  roundTripMs: 80,
  gCO2ePerKWh: WORLD_AVERAGE_G_PER_KWH,
  pricePerKWh: 0,
  hoursPerDay: 24,
} as const;

/** An asymmetric or slow uplink suggests a home connection, whose router blocks inbound connections. */
const isLikeHome = ({ upBitsPerS, downBitsPerS }: IslandGroup['link']): boolean =>
  upBitsPerS < Math.max(downBitsPerS, 100e6);

/** @throws HelioError HELIO-1011 with file, line and column */
export function parseIslands(source: string, file: string): readonly DescribedIslands[] {
  const { islands } = parseYaml(source, {
    file,
    schema: islandsSchema,
    code: 'HELIO-1011',
    published: 'schema/islands.schema.json',
    aliases: aliasesOf('islands file'),
  });
  const names = islands.map(({ name }) => name);
  const twice = names.find((name, i) => name !== undefined && names.indexOf(name) < i);
  if (twice !== undefined)
    throw new HelioError(
      'HELIO-1011',
      `${file}: two groups are called ${twice}.`,
      'Give each group a unique name, or omit the names.',
    );
  return islands;
}

/** @param otherwise defaults for keys that the group omits */
export function groupOf(described: DescribedIslands, otherwise: DescribedIslands, index: number): IslandGroup {
  const setting = <K extends keyof DescribedIslands>(key: K): DescribedIslands[K] => described[key] ?? otherwise[key];
  const name = setting('device') ?? DEFAULTS.device;
  const device = DEVICES[name];
  const uplinkMbitPerS = setting('uplinkMbitPerS') ?? DEFAULTS.uplinkMbitPerS;
  const link = {
    upBitsPerS: 1e6 * uplinkMbitPerS,
    downBitsPerS: 1e6 * (setting('downlinkMbitPerS') ?? uplinkMbitPerS),
    roundTripS: (setting('roundTripMs') ?? DEFAULTS.roundTripMs) / 1_000,
  };
  return {
    name: setting('name') ?? `${name} ${index + 1}`,
    count: setting('count') ?? DEFAULTS.count,
    device: { ...device, rentPerHour: setting('rentPerHour') ?? device.rentPerHour },
    devices: setting('devices'),
    tokensPerS: setting('tokensPerS'),
    link,
    gCO2ePerKWh: setting('gCO2ePerKWh') ?? DEFAULTS.gCO2ePerKWh,
    pricePerKWh: setting('pricePerKWh') ?? DEFAULTS.pricePerKWh,
    hoursPerDay: setting('hoursPerDay') ?? DEFAULTS.hoursPerDay,
    isReached: setting('isReached') ?? (isLikeHome(link) ? undefined : true),
  };
}
