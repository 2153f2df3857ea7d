import fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import type { Events, EventView } from '../../src/report/api/history.ts';
import { continued, joined } from '../../web/src/data/event-log.ts';

const eventAt = (atS: number): EventView => ({
  ...{ atS, kind: 'merge', island: null, level: 'info', sentence: `merge ${atS}`, fix: null },
});
/** What the host answers at a moment in which so many events have happened, one a second. */
const answer = (happened: number, before = Number.POSITIVE_INFINITY, most = 3): Events => {
  const there = Array.from({ length: happened }, (_, i) => eventAt(i)).filter(({ atS }) => atS < before);
  const events = there.slice(-most).toReversed();
  return { fromS: there.length > most ? events.at(-1)!.atS : null, toS: there.at(-1)?.atS ?? null, events };
};

describe('the log of events', () => {
  it('has no gap and nothing twice, whatever happens while somebody reads older ones', () => {
    const reading = fc.array(fc.oneof(fc.constant('older' as const), fc.integer({ min: 0, max: 5 })), {
      maxLength: 30,
    });
    fc.assert(
      fc.property(reading, (steps) => {
        let happened = 4;
        let log = answer(happened);
        for (const step of steps) {
          if (step !== 'older') {
            happened += step;
            log = joined(answer(happened), log);
          } else if (log.fromS !== null) log = continued(log, answer(happened, log.fromS));
          const shown = log.events.map(({ atS }) => atS);
          expect(shown).toEqual(shown.map((_, i) => happened - 1 - i));
          expect(log.fromS).toBe(shown.at(-1) === 0 ? null : shown.at(-1));
        }
      }),
    );
  });

  it('keeps what a search has read, also where the newest answer found nothing', () => {
    const found: Events = { fromS: 100, toS: 900, events: [eventAt(150)] };
    expect(joined({ fromS: 850, toS: 1_000, events: [] }, found)).toEqual({ ...found, toS: 1_000 });
  });
});
