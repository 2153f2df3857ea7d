import type { SendScheduler } from '../protocol/channel.ts';
import { LinkShare } from '../protocol/link-share.ts';

/** A monotonic clock that all threads share. */
const nowUs = (): bigint => process.hrtime.bigint() / 1_000n;

/** Paces sends under a bandwidth cap, first come, first served, so that busy connections share the link evenly. */
export class BandwidthLimiter implements SendScheduler {
  readonly share: LinkShare;

  /** @param memory the shared state of another thread's limiter */
  constructor(memory?: SharedArrayBuffer) {
    this.share = new LinkShare(memory);
  }

  get pieceBytes(): number {
    return this.share.pieceBytes;
  }

  /** Counts bytes that cannot wait or were already received. @returns the resulting delay in ms */
  spend(bytes: number): number {
    return this.share.take(bytes, nowUs());
  }

  take(bytes: number, send: () => void): void {
    const waitMs = this.spend(bytes);
    if (waitMs < 1) send();
    // The timer need not keep the process alive: the caller's open connection does.
    else setTimeout(send, waitMs).unref();
  }

  /** Resolves when these bytes may be sent. */
  turn(bytes: number): Promise<void> {
    return new Promise((begin) => this.take(bytes, begin));
  }
}
