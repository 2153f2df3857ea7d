import { simulateWorld } from '../../../src/api/simulate/simulation.ts';
import { parseWorld, type WorldFile } from '../../../src/api/simulate/world-file.ts';
import { describe as worldOf } from '../../../src/api/simulate.ts';

/** Simulates the contents of a world file. */
export const simulated = (world: object) =>
  simulateWorld(worldOf(parseWorld(JSON.stringify(world), 'world.yaml') as WorldFile, 'world.yaml'));
