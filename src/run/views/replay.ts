import type { Replay } from '../../report/api-schema.ts';
import { siteClockOf } from '../folder/stored-homes.ts';
import type { RunSource } from './run-source.ts';

/** For a long run, only the newest changes are returned. */
const MAX_CHANGES = 10_000;

/** The status changes of a run's islands, in order. */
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
