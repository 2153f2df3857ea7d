import type { Replay } from '../../report/api-schema.ts';
import { siteClockOf } from '../folder/stored-homes.ts';
import type { RunSource } from './run-source.ts';

/** Of a long run the newest. */
const MOST_CHANGES = 10_000;

/** What became of its islands, change by change. */
export async function replayOf(source: RunSource): Promise<Replay> {
  const clock = siteClockOf(source);
  const { startedAtS, endedAtS } = source.now();
  const records = await source.history.records({ kinds: ['island'], most: MOST_CHANGES });
  const places = new Map<string, number>();
  const isWhole = records.length < MOST_CHANGES;
  const replay: Replay = {
    fromS: clock((isWhole ? startedAtS : null) ?? records[0]?.atS ?? 0),
    toS: clock(endedAtS ?? Date.now() / 1_000),
    islands: [],
    atS: [],
    island: [],
    status: [],
  };
  for (const { atS, record } of records) {
    if (record.kind !== 'island') continue;
    const place = places.get(record.island) ?? places.size;
    if (place === places.size) {
      places.set(record.island, place);
      replay.islands.push(record.island);
    }
    replay.atS.push(clock(atS));
    replay.island.push(place);
    replay.status.push(record.status);
  }
  return replay;
}
