import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import type { Events, EventView } from '../../src/api/schemas/history.ts';
import { withNewest, withOlder } from '../../web/src/data/event-log.ts';

const eventAt = (atS: number): EventView => ({
  ...{ atS, kind: 'merge', island: null, level: 'info', sentence: `merge ${atS}`, fix: null },
});
/** The host's response after `happened` events, one per second. */
const answer = (happened: number, before = Number.POSITIVE_INFINITY, most = 3): Events => {
  const there = Array.from({ length: happened }, (_, i) => eventAt(i)).filter(({ atS }) => atS < before);
  const events = there.slice(-most).toReversed();
  return { fromS: there.length > most ? events.at(-1)!.atS : null, toS: there.at(-1)?.atS ?? null, events };
};

describe('the event log', () => {
  it('has no gaps or duplicates when new events arrive while older pages are loaded', async () => {
    const reading = fc.array(fc.oneof(fc.constant('older' as const), fc.integer({ min: 0, max: 5 })), {
      maxLength: 30,
    });
    await fc.assert(
      fc.property(reading, (steps) => {
        let happened = 4;
        let log = answer(happened);
        for (const step of steps) {
          if (step !== 'older') {
            happened += step;
            log = withNewest(answer(happened), log);
          } else if (log.fromS !== null) log = withOlder(log, answer(happened, log.fromS));
          const shown = log.events.map(({ atS }) => atS);
          expect(shown).toEqual(shown.map((_, i) => happened - 1 - i));
          expect(log.fromS).toBe(shown.at(-1) === 0 ? null : shown.at(-1));
        }
      }),
    );
  });

  it('keeps earlier search results when the newest page has no match', () => {
    const found: Events = { fromS: 100, toS: 900, events: [eventAt(150)] };
    expect(withNewest({ fromS: 850, toS: 1_000, events: [] }, found)).toEqual({ ...found, toS: 1_000 });
  });
});
