import type { IslandView, Places, Replay, Site } from '../../../api/schemas/islands.ts';
import type { PublicProfile } from '../../../exchange/protocol/public-profile.ts';
import { worstFirst } from '../../report/site-text.ts';
import { siteClockOf } from '../../run-folder/stored-homes.ts';
import type { Machine } from '../../server/peer.ts';
import { type IslandPage, type IslandsQuery, islandPage } from './island-page.ts';
import type { RunSource } from './run-source.ts';

export const islandsOf = (source: RunSource, query: IslandsQuery): IslandPage => islandPage(source.islands(), query);

/** Island locations for the map, where owners have published them. */
export function placesOf(source: RunSource): Places {
  const atS = siteClockOf(source)(source.now().endedAtS ?? Date.now() / 1000);
  const places: Places = { atS, island: [], status: [], latitudeDeg: [], longitudeDeg: [], elsewhere: 0 };
  for (const { island, status, place } of source.islands()) {
    if (place === null) {
      places.elsewhere++;
      continue;
    }
    places.island.push(island);
    places.status.push(status);
    places.latitudeDeg.push(place.latitudeDeg);
    places.longitudeDeg.push(place.longitudeDeg);
  }
  return places;
}

/** An island's self-reported hardware and location. */
export function machineOf(machine: Machine | undefined): Pick<IslandView, 'machine' | 'place'> {
  if (machine === undefined) return { machine: null, place: null };
  const { place = null, publicProfile: _, ...rest } = machine;
  return { machine: rest, place };
}

export const publicProfilesOf = (machines: ReadonlyMap<string, Machine>): ReadonlyMap<string, PublicProfile> =>
  new Map([...machines].flatMap(([island, { publicProfile }]) => (publicProfile ? [[island, publicProfile]] : [])));

/** Model quality at each federation site, worst first. @param may whether the visitor may see a site */
export const sitesOf = (source: RunSource, may: (island: string) => boolean): readonly Site[] =>
  worstFirst(source.sites().filter(({ island }) => may(island)));

/** For a long run, only the newest changes are returned. */
const MAX_CHANGES = 10_000;

export async function replayOf(source: RunSource): Promise<Replay> {
  const clock = siteClockOf(source);
  const { startedAtS, endedAtS } = source.now();
  const records = await source.history.records({ kinds: ['island'], most: MAX_CHANGES });
  const indexes = new Map<string, number>();
  const isComplete = records.length < MAX_CHANGES;
  const replay: Replay = {
    fromS: clock((isComplete ? startedAtS : null) ?? records[0]?.atS ?? 0),
    toS: clock(endedAtS ?? Date.now() / 1_000),
    islands: [],
    atS: [],
    island: [],
    status: [],
  };
  for (const { atS, record } of records) {
    if (record.kind !== 'island') continue;
    const index = indexes.get(record.island) ?? indexes.size;
    if (index === indexes.size) {
      indexes.set(record.island, index);
      replay.islands.push(record.island);
    }
    replay.atS.push(clock(atS));
    replay.island.push(index);
    replay.status.push(record.status);
  }
  return replay;
}
