import type { Events } from '../../../src/api/schemas/history.ts';

/** The page keeps at most this many events; a busy run produces thousands per hour. */
const MAX_EVENTS = 10_000;

/**
 * Merges the newest page of events with those already loaded. If the two do not overlap, only the newest page is kept,
 * so the log never has a gap.
 */
export function withNewest(newest: Events, read: Events | undefined): Events {
  const { fromS } = newest;
  if (read === undefined || fromS === null || read.toS === null || fromS > read.toS) return newest;
  const older = read.events.filter(({ atS }) => atS < fromS);
  return bounded({ fromS: read.fromS, toS: newest.toS, events: [...newest.events, ...older] });
}

/** Appends a page of older events. */
export const withOlder = ({ toS, events }: Events, older: Events): Events => ({
  fromS: older.fromS,
  toS,
  events: [...events, ...older.events],
});

/** Truncates the log without splitting events that share a timestamp. */
function bounded(log: Events): Events {
  const edge = log.events[MAX_EVENTS]?.atS;
  if (edge === undefined) return log;
  const events = log.events.filter(({ atS }) => atS > edge);
  return { ...log, fromS: events.at(-1)?.atS ?? edge, events };
}
