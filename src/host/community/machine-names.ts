/** A provider names its islands after what its owner calls the machine. A job shows the operator's name instead. */

import type { LeaseView } from '../../market/server/schema.ts';

/** By the start of a lease's ID, which the names of its islands contain. */
export type MachineNames = Readonly<Record<string, string>>;

const ISLAND = /^.+-([0-9a-f]{6})-(\d+)$/;

/** @returns `known` itself if the leases add nothing */
export function withNamesOf(leases: readonly LeaseView[], known: MachineNames): MachineNames {
  const added = leases.flatMap(({ id, machineName }) =>
    machineName === undefined || known[id.slice(0, 6)] === machineName ? [] : [[id.slice(0, 6), machineName]],
  );
  return added.length === 0 ? known : { ...known, ...Object.fromEntries(added) };
}

/** The name that a rented island would have if its provider had used the operator's name. */
export const renamedIsland = (island: string, names: MachineNames = {}): string =>
  island.replace(ISLAND, (own, lease: string, number: string) =>
    names[lease] === undefined ? own : `${names[lease]}-${lease}-${number}`,
  );
