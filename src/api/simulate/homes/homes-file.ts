import { z } from 'zod';
import { ZONES } from '../../../energy/grid/zones.ts';
import { parseSite } from '../../../energy/site/site-file.ts';
import { siteSchema } from '../../../energy/site/site-schema.ts';
import { HelioError } from '../../../util/errors.ts';
import { parseYaml } from '../../../util/formats/yaml-document.ts';
import { combineSeeds } from '../core/random.ts';

/** Schema of `homes.yaml`: each simulated home is a site file plus cloud settings. */

export const homeSchema = siteSchema.extend({
  cloudiness: z
    .number()
    .min(0)
    .max(1)
    .default(0.4)
    .describe('Cloud cover: 0 is always clear, 1 is almost always overcast.'),
  seed: z
    .int()
    .min(0)
    .max(2 ** 31)
    .default(1)
    .describe('Random seed of the clouds.'),
});
export type SimulatedSite = z.output<typeof homeSchema>;

export const homesSchema = z.strictObject({
  from: z.iso
    .datetime({ precision: -1 })
    .default('2026-06-20T18:00Z')
    .describe('Start of simulated time, such as 2026-06-20T18:00Z.'),
  homes: z.array(homeSchema).min(1).max(64).describe('The simulated homes. Each is one island of the run.'),
});
export interface HomesFile {
  readonly fromMs: number;
  readonly homes: readonly SimulatedSite[];
}

const MAX_CHARACTERS = 1_000_000;

/**
 * @param source YAML text
 * @param file file name for error messages
 * @throws HelioError HELIO-1011 with the position of the error or the conflicting settings
 */
export function parseHomes(source: string, file: string): HomesFile {
  if (source.length > MAX_CHARACTERS)
    throw new HelioError(
      'HELIO-1011',
      `${file} has ${source.length} characters; the limit is ${MAX_CHARACTERS}.`,
      'Check that it is a homes file.',
    );
  const { from, homes } = parseYaml(source, {
    file,
    schema: homesSchema,
    code: 'HELIO-1011',
    published: 'schema/homes.schema.json',
  });
  const names = new Set<string>();
  for (const home of homes) {
    if (names.has(home.name))
      throw new HelioError(
        'HELIO-1011',
        `${file}: two homes are called ${home.name}.`,
        'Give each home a unique name.',
      );
    names.add(home.name);
    checkHome(home, file);
  }
  return { fromMs: Date.parse(from), homes };
}

/** @throws HelioError HELIO-1011 if the home's settings conflict */
export function checkHome({ seed: _seed, cloudiness: _cloudiness, ...site }: SimulatedSite, file: string): void {
  checkSurroundings(site, `${file}, ${site.name}`);
  // Apply the same checks as for a standalone site file.
  parseSite(JSON.stringify(site), `${file}, ${site.name}`, { isSimulated: true });
}

type Site = Omit<SimulatedSite, 'seed' | 'cloudiness'>;

/** Rejects live data sources: they describe the present, not the simulated date. */
function checkSurroundings({ grid, weather }: Site, where: string): void {
  const { intensity, tariff, zone } = grid;
  const refuse = (what: string, remedy: string) => {
    throw new HelioError('HELIO-1011', `${where}: ${what}`, remedy);
  };
  if (intensity.kind !== 'constant' && intensity.kind !== 'synthetic')
    refuse(
      `grid.intensity of kind ${intensity.kind} is not supported in a simulated home.`,
      'Use `kind: constant`, or `kind: synthetic` with a zone.',
    );
  if (tariff !== undefined && tariff.kind === 'file')
    refuse('grid.tariff of kind file is not supported in a simulated home.', 'Use constant, time-of-use or synthetic.');
  for (const [place, each] of [
    ['intensity', intensity],
    ['tariff', tariff],
  ] as const)
    if (each?.kind === 'synthetic' && !ZONE_NAMES.includes(each.zone ?? zone ?? ''))
      refuse(
        `grid.${place} is synthetic, and there is no zone ${each.zone ?? zone ?? '(none is named)'}.`,
        `Use one of these zones: ${ZONE_NAMES.join(', ')}.`,
      );
  if (weather.kind !== 'clear-sky' && weather.kind !== 'synthetic')
    refuse(
      `weather of kind ${weather.kind} is not supported in a simulated home.`,
      'Remove it, so that `cloudiness` and `seed` set the weather, or use `kind: synthetic` with a climate.',
    );
}

/** Names of the synthetic grid zones. */
export const ZONE_NAMES: readonly string[] = ZONES.map(({ name }) => name);

type Home = Omit<SimulatedSite, 'name'>;

/** Applies the world's seed to a home's clouds and to its synthetic weather, grid and tariff. */
export function reseedHome(worldSeed: number, home: Home): Home {
  const reseed = <Part extends object>(part: Part): Part =>
    'seed' in part && typeof part.seed === 'number' ? { ...part, seed: combineSeeds(worldSeed, part.seed) } : part;
  const { weather, grid } = home;
  const tariff = grid.tariff && { tariff: reseed(grid.tariff) };
  return { ...reseed(home), weather: reseed(weather), grid: { ...grid, intensity: reseed(grid.intensity), ...tariff } };
}
