import type { Activity, Timeline } from '../../../api/schemas/history.ts';
import { isOver } from '../../core/state.ts';
import { RESOLUTIONS } from '../../store/downsample.ts';
import type { SeriesPoint } from '../../store/series.ts';
import type { RunSource } from './run-source.ts';

type Span = Timeline['islands'][number]['spans'][number];

export interface TimelineQuery {
  readonly fromS?: number | undefined;
  readonly toS?: number | undefined;
  /** Restricts the timeline to one island. */
  readonly island?: string | undefined;
  readonly from: number;
  readonly most: number;
}

const MAX_BUCKETS = 500;
/** Only this many of the newest merges are returned. */
const MAX_MERGES = 2_000;
/** Maps each island time counter to an activity. */
const COUNTED = { computeS: 'train', evaluateS: 'train', exchangeS: 'exchange', waitS: 'wait' } as const;
type Counted = keyof typeof COUNTED;

/** Island activity over time. Joins and departures are exact, and the rest is as exact as the islands' reports. */
export async function timelineOf(
  source: RunSource,
  { from, most, island: only, ...range }: TimelineQuery,
): Promise<Timeline> {
  const { startedAtS, endedAtS } = source.now();
  const toS = range.toS ?? endedAtS ?? Date.now() / 1000;
  const fromS = Math.min(toS, range.fromS ?? startedAtS ?? 0);
  const all = source.islands();
  const known = only === undefined ? all : all.filter(({ island }) => island === only);
  const names = known.slice(from, from + most).map(({ island }) => island);
  const { resolutionS } =
    RESOLUTIONS.find((each) => (toS - fromS) / each.resolutionS <= MAX_BUCKETS) ?? RESOLUTIONS.at(-1)!;
  const counted = await source.history.series({
    names: Object.keys(COUNTED),
    islands: names,
    // One extra bucket, because activities are differences of cumulative counters.
    fromS: fromS - resolutionS,
    toS,
    resolutionS,
  });
  const busy = Map.groupBy(counted, ({ island }) => island);
  const changes = Map.groupBy(
    (await source.history.records({ kinds: ['island'] })).flatMap(({ atS, record }) =>
      record.kind === 'island' ? [{ ...record, atS }] : [],
    ),
    ({ island }) => island,
  );
  const merges = await source.history.records({ kinds: ['merge'], fromS, most: MAX_MERGES });
  const [phase] = await source.history.records({ kinds: ['phase'], most: 1 });
  // The islands have left by the time that the host saves the model.
  const untilS = phase?.record.kind === 'phase' && isOver(phase.record.phase) ? Math.min(toS, phase.atS) : toS;
  const activitiesOf = (island: string): readonly ActivitySpan[] =>
    reportedActivities(busy.get(island) ?? [], resolutionS, range.fromS === undefined);
  return {
    fromS,
    toS,
    total: known.length,
    islands: names.map((island) => ({
      island,
      spans: spansOf(changes.get(island) ?? [], activitiesOf(island), fromS, untilS),
    })),
    merges: merges.flatMap(({ atS, record }) =>
      record.kind === 'merge' && atS <= toS
        ? [
            {
              atS,
              fragment: record.fragment,
              islands: record.contributions.length,
              missing: record.missing.length,
            },
          ]
        : [],
    ),
  };
}

interface ActivitySpan {
  readonly activity: Activity;
  readonly fromS: number;
  readonly toS: number;
}

/** The order in which the activities of one report are drawn. A report follows a step. */
const DRAWING_ORDER = ['wait', 'exchange', 'train'] as const;

/**
 * The activities in an island's counters. A bucket shows its dominant one. The counters grow when a step ends, so the
 * report of a long step also covers the buckets before its own.
 * @param isFromStart whether the points begin with the island's first report, before which its counters were zero
 */
export function reportedActivities(
  points: readonly SeriesPoint[],
  resolutionS: number,
  isFromStart: boolean,
): readonly ActivitySpan[] {
  const before = new Map<string, number>();
  const buckets = [...Map.groupBy(points, ({ atS }) => atS)].sort(([a], [b]) => a - b);
  const spans: ActivitySpan[] = [];
  for (const [atS, some] of buckets) {
    const seconds = { wait: 0, exchange: 0, train: 0 };
    for (const { name, last, min } of some) {
      const since = before.get(name) ?? (isFromStart ? 0 : min);
      // The counter restarts at zero when the island restarts.
      seconds[COUNTED[name as Counted]] += last >= since ? last - since : last;
      before.set(name, last);
    }
    const totalS = seconds.wait + seconds.exchange + seconds.train;
    if (totalS === 0) continue;
    // The report may have arrived at the very start of its bucket.
    let fromS = Math.max(spans.at(-1)?.toS ?? Number.NEGATIVE_INFINITY, atS - totalS);
    const lengthS = atS + resolutionS - fromS;
    const longest = DRAWING_ORDER.reduce((a, b) => (seconds[b] >= seconds[a] ? b : a));
    // An activity that is shorter than half a bucket is below the chart's resolution.
    const drawn = DRAWING_ORDER.filter(
      (each) => each === longest || (lengthS > resolutionS && seconds[each] >= resolutionS / 2),
    );
    const drawnS = drawn.reduce((sum, each) => sum + seconds[each], 0);
    for (const activity of drawn) {
      const toS = activity === drawn.at(-1) ? atS + resolutionS : fromS + (lengthS * seconds[activity]) / drawnS;
      spans.push({ activity, fromS, toS });
      fromS = toS;
    }
  }
  return spans;
}

interface StatusChange {
  readonly atS: number;
  readonly status: 'joining' | 'training' | 'away' | 'gone';
  readonly reason: string;
}

function spansOf(
  changes: readonly StatusChange[],
  activities: readonly ActivitySpan[],
  fromS: number,
  toS: number,
): Span[] {
  const spans: Span[] = [];
  const add = (span: Span): void => {
    const [begin, end] = [Math.max(fromS, span.fromS), Math.min(toS, span.toS)];
    if (end <= begin) return;
    const last = spans.at(-1);
    if (last !== undefined && last.activity === span.activity && last.reason === span.reason && begin <= last.toS + 1)
      spans[spans.length - 1] = { ...last, toS: end };
    else spans.push({ ...span, fromS: begin, toS: end });
  };
  for (const [i, { atS, status, reason }] of changes.entries()) {
    const endS = changes[i + 1]?.atS ?? toS;
    if (status === 'away' || status === 'gone') add({ activity: status, fromS: atS, toS: endS, reason });
    else if (status === 'joining') add({ activity: 'wait', fromS: atS, toS: endS, reason });
    else {
      let at = atS;
      for (const each of activities) {
        if (each.toS <= at || each.fromS >= endS) continue;
        if (each.fromS > at) add({ activity: 'wait', fromS: at, toS: each.fromS, reason: null });
        add({ ...each, fromS: Math.max(at, each.fromS), toS: Math.min(endS, each.toS), reason: null });
        at = Math.min(endS, each.toS);
      }
      if (at < endS) add({ activity: spans.at(-1)?.activity ?? 'train', fromS: at, toS: endS, reason: null });
    }
  }
  return spans;
}
