import { ZONES } from '../energy/grid/index.ts';

/** Names of the synthetic grid zones. */
export const ZONE_NAMES: readonly string[] = ZONES.map(({ name }) => name);
