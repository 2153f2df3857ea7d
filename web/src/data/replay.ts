import type { Places, Replay } from '../../../src/api/schemas/islands.ts';

/** The map at time `atS`. Islands that had not joined by then are omitted. */
export function placesAt(places: Places, replay: Replay, atS: number): Places {
  const status = new Map<string, Places['status'][number]>();
  for (let i = 0; i < replay.atS.length && replay.atS[i]! <= atS; i++)
    status.set(replay.islands[replay.island[i]!]!, replay.status[i]!);
  const there = places.island.flatMap((island, i) => (status.has(island) ? [i] : []));
  return {
    atS,
    island: there.map((i) => places.island[i]!),
    status: there.map((i) => status.get(places.island[i]!)!),
    latitudeDeg: there.map((i) => places.latitudeDeg[i]!),
    longitudeDeg: there.map((i) => places.longitudeDeg[i]!),
    elsewhere: places.elsewhere,
  };
}
