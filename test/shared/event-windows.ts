import { type AdrEvent, type EventWindow, type Report, timelineOf } from '../../src/energy/sources/openadr.ts';

/** The limits of one event: {@link timelineOf} without the times of normal operation. */
export function windowsOf(event: AdrEvent, share: number, misunderstood: Report): readonly EventWindow[] {
  return timelineOf(event, share, misunderstood).flatMap(({ event, startMs, endMs, wish }) =>
    wish === null ? [] : [{ event, startMs, endMs, wish }],
  );
}
