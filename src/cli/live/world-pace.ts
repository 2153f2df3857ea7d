import { describeRecord } from '../../report/describe-record.ts';
import type { LiveRecord } from '../../report/records.ts';
import type { Witness } from '../../simulate/world/observer.ts';
import { count, duration } from '../../util/format.ts';
import { tell } from '../common/context.ts';

/** Holds a world back to so many times real time, and says what happens in it as it does. @param next hears all of it, too */
export function paced(speed: number, next: Witness | undefined): Witness {
  const startedMs = performance.now();
  const nothing = new Int32Array(new SharedArrayBuffer(4));
  return {
    recorded(record, atMs, bytes) {
      next?.recorded(record, atMs, bytes);
      const words = wordsOf({ ...record, atS: atMs / 1_000 });
      if (words === undefined) return;
      // A world is one loop, and this process has nothing else to do.
      Atomics.wait(nothing, 0, 0, Math.max(0, startedMs + atMs / speed - performance.now()));
      tell(`${duration(atMs / 1_000).padStart(12)}  ${words}`);
    },
    lived: (home, record) => next?.lived(home, record),
    used: (home, record) => next?.used(home, record),
  };
}

/** Nothing is learned there, so nothing is said of losses. */
function wordsOf(record: LiveRecord): string | undefined {
  switch (record.kind) {
    case 'merge':
      return `step ${record.runStep}: ${count(record.contributions.length, 'island')} merged`;
    case 'island':
    case 'link':
    case 'relay-link':
    case 'downlink':
      return describeRecord(record);
    default:
      return undefined;
  }
}
