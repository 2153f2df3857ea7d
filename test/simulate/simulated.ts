import { describe as worldOf } from '../../src/api/simulate.ts';
import { simulateWorld } from '../../src/simulate/simulation.ts';
import { parseWorld, type WorldFile } from '../../src/simulate/world-file.ts';

/** Simulates the contents of a world file. */
export const simulated = (world: object) =>
  simulateWorld(worldOf(parseWorld(JSON.stringify(world), 'world.yaml') as WorldFile, 'world.yaml'));
