import type { Activity, Timeline } from '../../api-schemas/history.ts';
import { RESOLUTIONS } from '../../coordinator/store/downsample.ts';
import type { SeriesPoint } from '../../coordinator/store/series.ts';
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

/** Island activity over time. Joins and departures are exact. Other buckets show their dominant activity. */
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
  return {
    fromS,
    toS,
    total: known.length,
    islands: names.map((island) => ({
      island,
      spans: spansOf(changes.get(island) ?? [], dominantActivities(busy.get(island) ?? [], resolutionS), fromS, toS),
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

/** The dominant activity in each time bucket. */
function dominantActivities(points: readonly SeriesPoint[], resolutionS: number): readonly ActivitySpan[] {
  const before = new Map<string, number>();
  const buckets = [...Map.groupBy(points, ({ atS }) => atS)].sort(([a], [b]) => a - b);
  return buckets.flatMap(([atS, some]) => {
    const seconds: Record<string, number> = {};
    for (const { name, last, min } of some) {
      const activity = COUNTED[name as Counted];
      // The counter restarts at zero when the island restarts.
      const since = before.get(name) ?? min;
      seconds[activity] = (seconds[activity] ?? 0) + (last >= since ? last - since : last);
      before.set(name, last);
    }
    const [longest] = Object.entries(seconds).sort(([, a], [, b]) => b - a);
    if (longest === undefined || longest[1] === 0) return [];
    return [{ activity: longest[0] as Activity, fromS: atS, toS: atS + resolutionS }];
  });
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
