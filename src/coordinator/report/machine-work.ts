import type { Work } from '../../api/schemas/work.ts';

/** The name of the machine that runs a rented island: the inverse of `leasedIslandName`. */
export const machineOf = (island: string): string => /^(.+)-[0-9a-f]{6}-\d+$/.exec(island)?.[1] ?? island;

export type MachineWork = Pick<Work, 'steps' | 'tokens' | 'epochs'> & { readonly machine: string };

/** A job's merged work, most steps first. A machine is a new island with each lease, as on each day of a long job. */
export function workByMachine({ islands, epochs }: Work): readonly MachineWork[] {
  return [...Map.groupBy(islands, ({ island }) => machineOf(island))]
    .map(([machine, own]) => {
      const sum = (key: 'steps' | 'tokens' | 'epochs'): number => own.reduce((all, each) => all + (each[key] ?? 0), 0);
      return { machine, steps: sum('steps'), tokens: sum('tokens'), epochs: epochs === null ? null : sum('epochs') };
    })
    .sort((a, b) => b.steps - a.steps);
}
