import type { SimulatedSite } from './homes-file.ts';

type Home = Omit<SimulatedSite, 'name'>;

/** Exceeds the maximum group size, because a group's islands use consecutive seeds. */
const SEED_STRIDE = 1_000_003;

/** Combines a component's seed with the world's seed. World seed 0 leaves it unchanged. */
export const seedIn = (worldSeed: number, own: number): number => (own + SEED_STRIDE * worldSeed) % 2 ** 31;

/** Applies the world's seed to a home's clouds and to its synthetic weather, grid and tariff. */
export function homeIn(worldSeed: number, home: Home): Home {
  const reseed = <Part extends object>(part: Part): Part =>
    'seed' in part && typeof part.seed === 'number' ? { ...part, seed: seedIn(worldSeed, part.seed) } : part;
  const { weather, grid } = home;
  const tariff = grid.tariff && { tariff: reseed(grid.tariff) };
  return { ...reseed(home), weather: reseed(weather), grid: { ...grid, intensity: reseed(grid.intensity), ...tariff } };
}
