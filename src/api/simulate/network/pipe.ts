import type { Timeline } from '../core/timeline.ts';
import { Heap } from '../core/timeline.ts';

/** A transfer in a pipe. */
export interface Flow {
  /** Bytes transferred so far. */
  bytes(): number;
  /** Stops the transfer and frees its bandwidth. */
  cancel(): void;
}

/** Flows with the same external bottleneck have the same rate, so one byte counter tracks them all. */
interface Lane {
  readonly maxBitsPerS: number;
  /** The transfers, ordered by the value of the shared byte counter at which each finishes. */
  readonly flows: Heap<{ isOver: boolean; readonly through: () => void }>;
  open: number;
  /** Rate per flow. */
  bytesPerMs: number;
  countedBytes: number;
}

/**
 * One direction of a link. Transfers share its bandwidth with max-min fairness, as TCP flows do in the long run. A
 * transfer costs O(log n) with n concurrent ones.
 */
export class Pipe {
  readonly bitsPerS: number;
  readonly #timeline: Timeline;
  /** Groups of transfers with the same rate limit, sorted by ascending limit. */
  #lanes: readonly Lane[] = [];
  #countedMs = 0;
  /** Time of the next check for finished flows. */
  #nextCheckMs = Number.POSITIVE_INFINITY;

  constructor(timeline: Timeline, bitsPerS: number) {
    this.#timeline = timeline;
    this.bitsPerS = bitsPerS;
  }

  /** @param maxBitsPerS bandwidth of the bottleneck on the path; must be finite */
  carry(bytes: number, maxBitsPerS: number, through: () => void): Flow {
    this.#count();
    const lane = this.#laneOf(maxBitsPerS);
    const flow = { isOver: false, through };
    const before = lane.countedBytes;
    lane.flows.add(before + bytes, flow);
    lane.open++;
    this.#share();
    // Does not update the counters: reading progress must not change rounding.
    const counted = (): number => lane.countedBytes + lane.bytesPerMs * (this.#timeline.nowMs - this.#countedMs);
    return {
      bytes: () => (flow.isOver ? bytes : Math.min(bytes, counted() - before)),
      cancel: () => {
        if (flow.isOver) return;
        this.#count();
        flow.isOver = true;
        lane.open--;
        this.#share();
      },
    };
  }

  #laneOf(maxBitsPerS: number): Lane {
    const known = this.#lanes.find((lane) => lane.maxBitsPerS === maxBitsPerS);
    if (known !== undefined) return known;
    const lane: Lane = { maxBitsPerS, flows: new Heap(), open: 0, bytesPerMs: 0, countedBytes: 0 };
    this.#lanes = [...this.#lanes, lane].sort((a, b) => a.maxBitsPerS - b.maxBitsPerS);
    return lane;
  }

  /** Updates the byte counters. Call before rates change. */
  #count(): void {
    const { nowMs } = this.#timeline;
    for (const lane of this.#lanes) lane.countedBytes += lane.bytesPerMs * (nowMs - this.#countedMs);
    this.#countedMs = nowMs;
  }

  #share(): void {
    this.#lanes = this.#lanes.filter(({ open }) => open > 0);
    let flows = this.#lanes.reduce((sum, { open }) => sum + open, 0);
    let freeBitsPerS = this.bitsPerS;
    let nextMs = Number.POSITIVE_INFINITY;
    for (const lane of this.#lanes) {
      const bitsPerS = Math.min(lane.maxBitsPerS, freeBitsPerS / flows);
      lane.bytesPerMs = bitsPerS / 8_000;
      freeBitsPerS -= bitsPerS * lane.open;
      flows -= lane.open;
      nextMs = Math.min(nextMs, this.#firstThroughMs(lane));
    }
    if (nextMs >= this.#nextCheckMs) return;
    this.#nextCheckMs = nextMs;
    this.#timeline.at(nextMs, () => {
      if (this.#nextCheckMs === nextMs) this.#finishFlows();
    });
  }

  #firstThroughMs({ flows, countedBytes, bytesPerMs }: Lane): number {
    const due = flows.first?.due ?? Number.POSITIVE_INFINITY;
    return this.#countedMs + (due - countedBytes) / bytesPerMs;
  }

  #finishFlows(): void {
    const finished: (() => void)[] = [];
    // Compare times, not bytes: a rounding remainder could take zero time and never finish.
    for (const lane of this.#lanes)
      for (; this.#firstThroughMs(lane) <= this.#timeline.nowMs; lane.flows.removeFirst()) {
        const flow = lane.flows.first!.item;
        if (flow.isOver) continue;
        flow.isOver = true;
        lane.open--;
        finished.push(flow.through);
      }
    this.#count();
    this.#nextCheckMs = Number.POSITIVE_INFINITY;
    this.#share();
    for (const through of finished) through();
  }
}
