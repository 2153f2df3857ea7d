import type { Places } from '../../report/api-schema.ts';
import { siteClockOf } from '../folder/stored-homes.ts';
import { type IslandsQuery, type Listed, listed } from './listed.ts';
import type { RunSource } from './run-source.ts';

/** One page of a run's islands. */
export const islandsOf = (source: RunSource, query: IslandsQuery): Listed => listed(source.islands(), query);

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
