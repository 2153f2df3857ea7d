import { RESOLUTIONS } from '../../coordinator/store/downsample.ts';
import type { SeriesPoint } from '../../coordinator/store/series.ts';
import type { Activity, Timeline } from '../../report/api-schema.ts';
import type { RunSource } from './run-source.ts';

type Span = Timeline['islands'][number]['spans'][number];

export interface TimelineQuery {
  readonly fromS?: number | undefined;
  readonly toS?: number | undefined;
  /** Only this one. */
  readonly island?: string | undefined;
  readonly from: number;
  readonly most: number;
}

/** Buckets of time that an island's row is made of at most. */
const MOST_BUCKETS = 500;
/** Merges of one answer: the newest. */
const MOST_MERGES = 2_000;
/** What an island counts seconds of, and what it is doing then. */
const COUNTED = { computeS: 'train', evaluateS: 'train', exchangeS: 'exchange', waitS: 'wait' } as const;
type Counted = keyof typeof COUNTED;

/** What islands did. When they came and went is known to the moment; what they did meanwhile by what they counted most seconds of. */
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
    RESOLUTIONS.find((each) => (toS - fromS) / each.resolutionS <= MOST_BUCKETS) ?? RESOLUTIONS.at(-1)!;
  const counted = await source.history.series({
    names: Object.keys(COUNTED),
    islands: names,
    // One more, as what is counted is a difference.
    fromS: fromS - resolutionS,
    toS,
    resolutionS,
  });
  const busy = Map.groupBy(counted, ({ island }) => island);
  const comings = Map.groupBy(
    (await source.history.records({ kinds: ['island'] })).flatMap(({ atS, record }) =>
      record.kind === 'island' ? [{ ...record, atS }] : [],
    ),
    ({ island }) => island,
  );
  const merges = await source.history.records({ kinds: ['merge'], fromS, most: MOST_MERGES });
  return {
    fromS,
    toS,
    total: known.length,
    islands: names.map((island) => ({
      island,
      spans: spansOf(comings.get(island) ?? [], doings(busy.get(island) ?? [], resolutionS), fromS, toS),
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

interface Doing {
  readonly activity: Activity;
  readonly fromS: number;
  readonly toS: number;
}

/** For each bucket of time, what most of it went to. */
function doings(points: readonly SeriesPoint[], resolutionS: number): readonly Doing[] {
  const before = new Map<string, number>();
  const buckets = [...Map.groupBy(points, ({ atS }) => atS)].sort(([a], [b]) => a - b);
  return buckets.flatMap(([atS, some]) => {
    const seconds: Record<string, number> = {};
    for (const { name, last, min } of some) {
      const activity = COUNTED[name as Counted];
      // After a new start it counts from nothing.
      const since = before.get(name) ?? min;
      seconds[activity] = (seconds[activity] ?? 0) + (last >= since ? last - since : last);
      before.set(name, last);
    }
    const [longest] = Object.entries(seconds).sort(([, a], [, b]) => b - a);
    if (longest === undefined || longest[1] === 0) return [];
    return [{ activity: longest[0] as Activity, fromS: atS, toS: atS + resolutionS }];
  });
}

interface Coming {
  readonly atS: number;
  readonly status: 'joining' | 'training' | 'away' | 'gone';
  readonly reason: string;
}

function spansOf(comings: readonly Coming[], doing: readonly Doing[], fromS: number, toS: number): Span[] {
  const spans: Span[] = [];
  const add = (span: Span): void => {
    const [begin, end] = [Math.max(fromS, span.fromS), Math.min(toS, span.toS)];
    if (end <= begin) return;
    const last = spans.at(-1);
    if (last !== undefined && last.activity === span.activity && last.reason === span.reason && begin <= last.toS + 1)
      spans[spans.length - 1] = { ...last, toS: end };
    else spans.push({ ...span, fromS: begin, toS: end });
  };
  for (const [i, { atS, status, reason }] of comings.entries()) {
    const endS = comings[i + 1]?.atS ?? toS;
    if (status === 'away' || status === 'gone') add({ activity: status, fromS: atS, toS: endS, reason });
    else if (status === 'joining') add({ activity: 'wait', fromS: atS, toS: endS, reason });
    else {
      let at = atS;
      for (const each of doing) {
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
