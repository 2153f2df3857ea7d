import { Heap } from './heap.ts';
import type { Timeline } from './timeline.ts';

/** A transfer while it is in a pipe. */
export interface Flow {
  /** How much of it is through by now. */
  bytes(): number;
  /** The rest is not sent, and others have its share. */
  cancel(): void;
}

/** Flows that have the same limit elsewhere go equally fast: one counter tells how far each of them is, however many they are. */
interface Lane {
  readonly mostBitsPerS: number;
  /** By the count at which each is through. */
  readonly flows: Heap<{ isOver: boolean; readonly through: () => void }>;
  open: number;
  /** Of each flow. */
  bytesPerMs: number;
  countedBytes: number;
}

/**
 * One direction of a link. Transfers have equal shares of it, as TCP gives them in the long run, and what one cannot use goes to the others (max-min fairness). A transfer costs
 * O(log n) among n others.
 */
export class Pipe {
  readonly bitsPerS: number;
  readonly #timeline: Timeline;
  /** From the lowest limit. */
  #lanes: readonly Lane[] = [];
  #countedMs = 0;
  /** When it looks next whether a flow is through. */
  #looksMs = Number.POSITIVE_INFINITY;

  constructor(timeline: Timeline, bitsPerS: number) {
    this.#timeline = timeline;
    this.bitsPerS = bitsPerS;
  }

  /** @param mostBitsPerS of the narrowest link on its way; finite */
  carry(bytes: number, mostBitsPerS: number, through: () => void): Flow {
    this.#count();
    const lane = this.#laneOf(mostBitsPerS);
    const flow = { isOver: false, through };
    const before = lane.countedBytes;
    lane.flows.add(before + bytes, flow);
    lane.open++;
    this.#share();
    // Without counting: whoever looks must not change a last digit.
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

  #laneOf(mostBitsPerS: number): Lane {
    const known = this.#lanes.find((lane) => lane.mostBitsPerS === mostBitsPerS);
    if (known !== undefined) return known;
    const lane: Lane = { mostBitsPerS, flows: new Heap(), open: 0, bytesPerMs: 0, countedBytes: 0 };
    this.#lanes = [...this.#lanes, lane].sort((a, b) => a.mostBitsPerS - b.mostBitsPerS);
    return lane;
  }

  /** To be called before shares change. */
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
      const bitsPerS = Math.min(lane.mostBitsPerS, freeBitsPerS / flows);
      lane.bytesPerMs = bitsPerS / 8_000;
      freeBitsPerS -= bitsPerS * lane.open;
      flows -= lane.open;
      nextMs = Math.min(nextMs, this.#firstThroughMs(lane));
    }
    if (nextMs >= this.#looksMs) return;
    this.#looksMs = nextMs;
    this.#timeline.at(nextMs, () => {
      if (this.#looksMs === nextMs) this.#look();
    });
  }

  #firstThroughMs({ flows, countedBytes, bytesPerMs }: Lane): number {
    const due = flows.first?.due ?? Number.POSITIVE_INFINITY;
    return this.#countedMs + (due - countedBytes) / bytesPerMs;
  }

  #look(): void {
    const told: (() => void)[] = [];
    // By time, as it was planned: by bytes a rounded-off rest could take no time, and never be through.
    for (const lane of this.#lanes)
      for (; this.#firstThroughMs(lane) <= this.#timeline.nowMs; lane.flows.removeFirst()) {
        const flow = lane.flows.first!.item;
        if (flow.isOver) continue;
        flow.isOver = true;
        lane.open--;
        told.push(flow.through);
      }
    this.#count();
    this.#looksMs = Number.POSITIVE_INFINITY;
    this.#share();
    for (const through of told) through();
  }
}
