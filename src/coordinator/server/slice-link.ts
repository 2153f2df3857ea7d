import type { BandwidthMeter } from '../../exchange/net/bandwidth-meter.ts';

/** Memory for the slices that one island sends, or fetches, at one time. Further requests wait unread. */
const MAX_BUFFERED_BYTES = 64 * 2 ** 20;

/** Admits work in order while its bytes fit a limit. Work that is larger than the limit runs alone. */
class ByteBudget {
  readonly #waiting: { readonly bytes: number; readonly admit: () => void }[] = [];
  #usedBytes = 0;

  /** @returns a function that frees the bytes */
  async reserve(bytes: number): Promise<() => void> {
    await new Promise<void>((admit) => {
      this.#waiting.push({ bytes, admit });
      this.#admit();
    });
    return () => {
      this.#usedBytes -= bytes;
      this.#admit();
    };
  }

  #admit(): void {
    for (let [next] = this.#waiting; next !== undefined; [next] = this.#waiting) {
      if (this.#usedBytes > 0 && this.#usedBytes + next.bytes > MAX_BUFFERED_BYTES) return;
      this.#waiting.shift();
      this.#usedBytes += next.bytes;
      next.admit();
    }
  }
}

/** The slices that travel beside one island's WebSocket: their traffic, progress and limits. */
export class SliceLink {
  readonly meter: BandwidthMeter;
  readonly memory = { PUT: new ByteBudget(), GET: new ByteBudget() } as const;
  /** The uploads in progress, by fragment, with their progress from 0 to 1. */
  readonly uploads = new Map<number, { readonly share: number }>();
  /** The downloads that the island has not ended, oldest first. */
  readonly downloads = new Set<{ readonly bytes: number; readonly sinceMs: number }>();
  /** Bytes of slices, through the host's port or a bucket. */
  sentBytes = 0;
  receivedBytes = 0;
  /** Open HTTP requests. */
  requests = 0;
  #receiving = 0;

  constructor(meter: BandwidthMeter) {
    this.meter = meter;
  }

  get waitingBytes(): number {
    let bytes = 0;
    for (const download of this.downloads) bytes += download.bytes;
    return bytes;
  }

  /** How long the island has been downloading; 0 if it has received everything. */
  receivingMs(nowMs: number): number {
    const [oldest] = this.downloads;
    return oldest === undefined ? 0 : nowMs - oldest.sinceMs;
  }

  /**
   * Marks the start of a slice's arrival. While none arrives, the island is encoding, which says nothing of its link.
   * @returns a function that marks the end
   */
  receiving(): () => void {
    this.#receiving++;
    return () => {
      if (--this.#receiving === 0) this.meter.arrived();
    };
  }

  came(bytes: number): void {
    this.receivedBytes += bytes;
    this.meter.came(bytes);
  }
}
