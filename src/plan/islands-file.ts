import { z } from 'zod';
import { parseYaml } from '../formats/yaml-document.ts';
import { HelioError } from '../util/errors.ts';
import { DEVICE_NAMES, DEVICES } from './devices.ts';
import type { IslandGroup } from './plan.ts';

/** `islands.yaml`: which islands there are, what links and energy they have. */

const amount = z.number().positive().max(1e12);

const groupSchema = z.strictObject({
  name: z.string().min(1).max(100).optional(),
  count: z.int().min(1).max(1_000_000).optional().describe('How many islands are like this; default 1.'),
  device: z.enum(DEVICE_NAMES).optional().describe('What they compute with.'),
  devices: z
    .int()
    .min(1)
    .max(1_000_000)
    .optional()
    .describe('Of each island; default: the fewest on which the model fits.'),
  tokensPerS: amount.optional().describe('Of each island, measured; default: by the data sheet of its devices.'),
  uplinkMbitPerS: amount.optional(),
  downlinkMbitPerS: amount.optional().describe('Default: as the uplink.'),
  roundTripMs: z.number().min(0).max(60_000).optional().describe('To the coordinator and back.'),
  gCO2ePerKWh: z.number().min(0).max(10_000).optional().describe('Of the power that they take.'),
  pricePerKWh: z.number().min(0).max(1_000).optional(),
  rentPerHour: z.number().min(0).max(1e6).optional().describe('Of each device, in US dollars; 0 where it is your own.'),
  hoursPerDay: z.number().positive().max(24).optional().describe('In which there is energy for training.'),
  isReached: z
    .boolean()
    .optional()
    .describe(
      'Whether other islands can connect to them; default: only behind links of data centers. Home routers have to forward a port for that.',
    ),
});
export type DescribedIslands = z.output<typeof groupSchema>;

export const islandsSchema = z.strictObject({ islands: z.array(groupSchema).min(1).max(100) });

/** What is taken where nobody says. Carbon: the mean of the world's electricity in 2024 (Ember, Global Electricity Review 2025). */
const DEFAULTS = {
  count: 1,
  device: 'h100',
  uplinkMbitPerS: 1_000,
  roundTripMs: 80,
  gCO2ePerKWh: 473,
  pricePerKWh: 0,
  hoursPerDay: 24,
} as const;

/** Routers of homes let nobody in. Their links send more slowly than they receive, or than any data center's. */
const isLikeHome = ({ upBitsPerS, downBitsPerS }: IslandGroup['link']): boolean =>
  upBitsPerS < Math.max(downBitsPerS, 100e6);

/** @throws HelioError HELIO-1011 with file, line and column */
export function parseIslands(source: string, file: string): readonly DescribedIslands[] {
  const { islands } = parseYaml(source, {
    file,
    schema: islandsSchema,
    code: 'HELIO-1011',
    published: 'schema/islands.schema.json',
  });
  const names = islands.map(({ name }) => name);
  const twice = names.find((name, i) => name !== undefined && names.indexOf(name) < i);
  if (twice !== undefined)
    throw new HelioError(
      'HELIO-1011',
      `${file}: two groups are called ${twice}.`,
      'Give each group a name of its own, or none.',
    );
  return islands;
}

/** @param otherwise what holds for all groups that do not say it themselves */
export function groupOf(described: DescribedIslands, otherwise: DescribedIslands, index: number): IslandGroup {
  const said = <K extends keyof DescribedIslands>(key: K): DescribedIslands[K] => described[key] ?? otherwise[key];
  const name = said('device') ?? DEFAULTS.device;
  const device = DEVICES[name];
  const uplinkMbitPerS = said('uplinkMbitPerS') ?? DEFAULTS.uplinkMbitPerS;
  const link = {
    upBitsPerS: 1e6 * uplinkMbitPerS,
    downBitsPerS: 1e6 * (said('downlinkMbitPerS') ?? uplinkMbitPerS),
    roundTripS: (said('roundTripMs') ?? DEFAULTS.roundTripMs) / 1_000,
  };
  return {
    name: said('name') ?? `${name} ${index + 1}`,
    count: said('count') ?? DEFAULTS.count,
    device: { ...device, rentPerHour: said('rentPerHour') ?? device.rentPerHour },
    devices: said('devices'),
    tokensPerS: said('tokensPerS'),
    link,
    gCO2ePerKWh: said('gCO2ePerKWh') ?? DEFAULTS.gCO2ePerKWh,
    pricePerKWh: said('pricePerKWh') ?? DEFAULTS.pricePerKWh,
    hoursPerDay: said('hoursPerDay') ?? DEFAULTS.hoursPerDay,
    isReached: said('isReached') ?? (isLikeHome(link) ? undefined : true),
  };
}
