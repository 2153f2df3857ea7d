import type { SimulatedSite } from './homes-file.ts';

type Home = Omit<SimulatedSite, 'name'>;

/** More than a group has islands, each of which counts on from its group's seed. */
const APART = 1_000_003;

/** The seed of one thing in a world that has a seed of its own; 0 leaves it as it is. */
export const seedIn = (worldSeed: number, own: number): number => (own + APART * worldSeed) % 2 ** 31;

/** A home with other clouds, and another grid where that is made up. */
export function homeIn(worldSeed: number, home: Home): Home {
  const anew = <Part extends object>(part: Part): Part =>
    'seed' in part && typeof part.seed === 'number' ? { ...part, seed: seedIn(worldSeed, part.seed) } : part;
  const { weather, grid } = home;
  const tariff = grid.tariff && { tariff: anew(grid.tariff) };
  return { ...anew(home), weather: anew(weather), grid: { ...grid, intensity: anew(grid.intensity), ...tariff } };
}
