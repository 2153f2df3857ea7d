import { describeRecord } from '../../report/describe-record.ts';
import type { LiveRecord } from '../../report/records.ts';
import type { SimulationObserver } from '../../simulate/world/description.ts';
import { count, duration } from '../../util/format.ts';
import { tell } from '../common/context.ts';

/** Slows a simulation to `speed` times real time and prints its events. @param next also receives every event */
export function paced(speed: number, next: SimulationObserver | undefined): SimulationObserver {
  const startedMs = performance.now();
  const sleepCell = new Int32Array(new SharedArrayBuffer(4));
  return {
    recorded(record, atMs, bytes) {
      next?.recorded(record, atMs, bytes);
      const text = describeEvent({ ...record, atS: atMs / 1_000 });
      if (text === undefined) return;
      // Blocking is safe: the simulation is one synchronous loop, and the process has no other work.
      Atomics.wait(sleepCell, 0, 0, Math.max(0, startedMs + atMs / speed - performance.now()));
      tell(`${duration(atMs / 1_000).padStart(12)}  ${text}`);
    },
    lived: (home, record) => next?.lived(home, record),
    used: (home, record) => next?.used(home, record),
  };
}

/** No model is trained, so losses are omitted. */
function describeEvent(record: LiveRecord): string | undefined {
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
