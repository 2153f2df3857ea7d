import type { Series } from '../src/energy/series.ts';
import { type AdrEvent, type EventWindow, type Report, timelineOf } from '../src/energy/sources/openadr.ts';

/** Share of the values that are gaps. */
export function gapShare({ values }: Series): number {
  let gaps = 0;
  for (const value of values) if (Number.isNaN(value)) gaps++;
  return values.length === 0 ? 1 : gaps / values.length;
}

/** The limits of one event: {@link timelineOf} without the times of normal operation. */
export function windowsOf(event: AdrEvent, share: number, misunderstood: Report): readonly EventWindow[] {
  return timelineOf(event, share, misunderstood).flatMap(({ event, startMs, endMs, wish }) =>
    wish === null ? [] : [{ event, startMs, endMs, wish }],
  );
}

/** Converts from lb/MWh, the unit of WattTime and US grid data. */
export const gPerKWhFromPoundsPerMWh = (poundsPerMWh: number): number => poundsPerMWh * 0.45359237;
