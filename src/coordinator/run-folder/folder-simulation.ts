import { type Simulation, simulatedHomes, simulationIn } from '../../api/schemas/simulation-label.ts';
import { unlessDamaged } from '../../util/json-file.ts';
import { readStoredCosts } from './costs-file.ts';
import { hasStoredHomes, readStoredHomes } from './stored-homes.ts';
import { readStoredSummary } from './summary-file.ts';

/** Recognizes a simulated run by the files in its folder, whichever version wrote them. */

interface InFolder {
  readonly folder: string;
}

/** Cached, because the dashboard polls once a second and these files can be several megabytes. */
const recorded = new WeakMap<InFolder, Simulation | undefined>();

/** @returns undefined for a run in which nothing is simulated */
export function simulationOf(run: InFolder): Simulation | undefined {
  if (!recorded.has(run)) {
    const summary = unlessDamaged(() => readStoredSummary(run.folder));
    // A simulation that was interrupted has no summary, and is marked in costs.json.
    recorded.set(run, simulationIn(summary ?? {}) ?? simulationIn(readStoredCosts(run.folder)));
  }
  const known = recorded.get(run);
  if (known?.kind === 'world') return known;
  // Not cached: `train --homes` writes this file after the run has started.
  const homes = readStoredHomes(run.folder);
  // A damaged file still shows that the homes are simulated.
  return hasStoredHomes(run.folder) ? simulatedHomes(homes?.clock.speed) : known;
}
