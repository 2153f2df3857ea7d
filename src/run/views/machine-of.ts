import type { Machine } from '../../coordinator/server/peer.ts';
import type { IslandView } from '../../report/api-schema.ts';

/** An island's self-reported hardware and location. */
export function machineOf(machine: Machine | undefined): Pick<IslandView, 'machine' | 'place'> {
  if (machine === undefined) return { machine: null, place: null };
  const { place = null, ...rest } = machine;
  return { machine: rest, place };
}
