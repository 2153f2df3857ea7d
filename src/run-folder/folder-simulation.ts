import path from 'node:path';
import { type Simulation, simulatedHomes, simulationIn } from '../api-schemas/simulation-label.ts';
import { readJson } from '../util/files.ts';
import { readStoredHomes } from './stored-homes.ts';

/** Recognizes a simulated run by the files in its folder, whichever version wrote them. */

interface InFolder {
  readonly folder: string;
}

/** Cached, because the dashboard polls once a second and these files can be several megabytes. */
const recorded = new WeakMap<InFolder, Simulation | undefined>();

/** @returns undefined for a run in which nothing is simulated */
export function simulationOf(run: InFolder): Simulation | undefined {
  if (!recorded.has(run)) {
    const read = (file: string) => simulationIn(readJson<object>(path.join(run.folder, file)) ?? {});
    // A simulation that was interrupted has no summary, and is marked in costs.json.
    recorded.set(run, read('summary.json') ?? read('costs.json'));
  }
  const known = recorded.get(run);
  if (known?.kind === 'world') return known;
  // Not cached: `train --homes` writes this file after the run has started.
  const homes = readStoredHomes(run.folder);
  return homes === undefined ? known : simulatedHomes(homes.clock.speed);
}
