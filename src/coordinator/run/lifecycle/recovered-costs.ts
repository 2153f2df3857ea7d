import type { Traffic } from '../../../exchange/net/traffic-counter.ts';
import { streamMetrics } from '../../run-folder/metrics-file.ts';
import { readSummary } from '../../run-folder/summary-file.ts';
import type { Costs } from './costs.ts';

/** Log timestamps may be out of order by this much. A larger step back means that a new process started. */
const MAX_DISORDER_S = 5;
const ENDED = ['finished', 'interrupted', 'failed'];
const NO_TRAFFIC: Traffic = { sentBytes: 0, receivedBytes: 0 };

/** Adds up the readings of a counter that returns to zero whenever its process restarts. */
class RestartingCounter {
  readonly #tolerance: number;
  #earlier = 0;
  #last = 0;

  constructor(tolerance = 0) {
    this.#tolerance = tolerance;
  }

  get total(): number {
    return this.#earlier + this.#last;
  }

  read(value: number): void {
    if (value + this.#tolerance < this.#last) [this.#earlier, this.#last] = [this.total, 0];
    this.readFinal(value);
  }

  /** Adds a counter reading that comes from the same process as the previous one, so it cannot be a restart. */
  readFinal(value: number): void {
    this.#last = Math.max(this.#last, value);
  }
}

/**
 * Rebuilds the bytes and the time of a run without `costs.json`: an early version wrote none, and a process may be
 * killed before its first write. The source is `metrics.jsonl`, and for the last bytes `summary.json`.
 * The coordinator's CPU time is in neither file, and counts as zero.
 *
 * @returns undefined when no island has exchanged anything yet
 */
export async function recoverCosts(folder: string, say?: (sentence: string) => void): Promise<Costs | undefined> {
  const wall = new RestartingCounter(MAX_DISORDER_S);
  const islands = new Map<string, { readonly sent: RestartingCounter; readonly received: RestartingCounter }>();
  let hasEnded = false;
  for await (const record of streamMetrics(folder, undefined, say)) {
    if (isAmount(record.atS)) wall.read(record.atS);
    if (record.kind === 'phase') hasEnded = ENDED.includes(record.phase);
    if (!('island' in record) || !isAmount(record.sentBytes) || !isAmount(record.receivedBytes)) continue;
    const island = islands.get(record.island) ?? { sent: new RestartingCounter(), received: new RestartingCounter() };
    islands.set(record.island, island);
    island.sent.read(record.sentBytes);
    island.received.read(record.receivedBytes);
  }
  if (islands.size === 0) return undefined;
  const summary = readSummary(folder);
  // After a crash, the summary is older than the last records.
  if (summary !== undefined && hasEnded) {
    wall.readFinal(summary.wallS);
    for (const { island, sentBytes, receivedBytes } of summary.islandDetails) {
      islands.get(island)?.sent.readFinal(sentBytes);
      islands.get(island)?.received.readFinal(receivedBytes);
    }
  }
  return {
    startedAt: new Date(summary?.startedAt ?? Date.now() - 1000 * wall.total).toISOString(),
    wallS: wall.total,
    cpuS: 0,
    // The logs count bytes from the island's side and `Costs` from the coordinator's, so sent and received swap.
    traffic: new Map(
      [...islands].map(([name, { sent, received }]) => [
        name,
        { sentBytes: received.total, receivedBytes: sent.total },
      ]),
    ),
    otherTraffic: NO_TRAFFIC,
    machines: new Map(),
  };
}

const isAmount = (value: unknown): value is number => typeof value === 'number' && value >= 0 && value < 2 ** 53;
