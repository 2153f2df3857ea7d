import { describe as worldOf } from '../../src/api/simulate.ts';
import { simulateWorld } from '../../src/simulate/world/world.ts';
import { parseWorld, type WorldFile } from '../../src/simulate/world-file.ts';

/** What becomes of a world as a file describes it. */
export const simulated = (world: object) =>
  simulateWorld(worldOf(parseWorld(JSON.stringify(world), 'world.yaml') as WorldFile, 'world.yaml'));
