import type { Events } from '../../../src/report/api/history.ts';

/** Events that stay on the page: of a busy run thousands come in an hour. */
const MOST = 10_000;

/**
 * The newest events, and all older ones that were read already. Where more has happened since than one answer holds, the newest alone: a log has no gaps, and
 * the reader asks for older ones again.
 */
export function joined(newest: Events, read: Events | undefined): Events {
  const { fromS } = newest;
  if (read === undefined || fromS === null || read.toS === null || fromS > read.toS) return newest;
  const older = read.events.filter(({ atS }) => atS < fromS);
  return bounded({ fromS: read.fromS, toS: newest.toS, events: [...newest.events, ...older] });
}

/** With what was asked for from where it ends. */
export const continued = ({ toS, events }: Events, older: Events): Events => ({
  fromS: older.fromS,
  toS,
  events: [...events, ...older.events],
});

/** What happened in one moment stays or goes together. */
function bounded(log: Events): Events {
  const edge = log.events[MOST]?.atS;
  if (edge === undefined) return log;
  const events = log.events.filter(({ atS }) => atS > edge);
  return { ...log, fromS: events.at(-1)?.atS ?? edge, events };
}
