import { z } from 'zod';

/** An island's location for the run's map, at the precision that its owner allows. */
export const islandLocationSchema = z.object({
  latitudeDeg: z.number().min(-90).max(90),
  longitudeDeg: z.number().min(-180).max(180),
  withinKm: z.number().min(0).max(20_000),
});
export type IslandLocation = z.output<typeof islandLocationSchema>;

/** Length of one degree of latitude. */
const DEGREE_KM = 111;

/** Rounds a location to whole degrees, so that it does not identify a house. */
export const regionOf = ({ latitudeDeg, longitudeDeg }: Omit<IslandLocation, 'withinKm'>): IslandLocation => ({
  latitudeDeg: Math.round(latitudeDeg),
  longitudeDeg: Math.round(longitudeDeg),
  withinKm: DEGREE_KM,
});
