import { simulationOf } from '../../run-folder/folder-simulation.ts';
import { hasRental } from '../../run-folder/rental-file.ts';
import { readTitle } from '../../run-folder/title-file.ts';
import type { RunSource } from './run-source.ts';

/** Whether the host's own machine trains the run alone. Its pages then leave out islands, merges and traffic. */
export function isSingleMachine(source: RunSource): boolean {
  const { job, folder } = source;
  if (job.islands > 1 || job.data.private) return false;
  const { islands, energy } = source.now();
  if (islands.training + islands.joining + islands.away + islands.gone !== 1) return false;
  const isRemote = (energy?.parts.networkWh ?? 0) > 0 || hasRental(folder) || readTitle(folder) !== undefined;
  return !isRemote && simulationOf(source) === undefined;
}
