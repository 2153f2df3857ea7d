import type { Turns } from '../protocol/channel.ts';
import { LinkShare } from '../protocol/link-share.ts';

/** The process's clock: the same in all of its threads. */
const nowUs = (): bigint => process.hrtime.bigint() / 1_000n;

/** Who sends next on a link with a cap: whoever has asked first. So connections that all have something to send share it evenly. */
export class LinkTurns implements Turns {
  readonly share: LinkShare;

  /** @param memory of the share that another thread has */
  constructor(memory?: SharedArrayBuffer) {
    this.share = new LinkShare(memory);
  }

  get pieceBytes(): number {
    return this.share.pieceBytes;
  }

  /** Counts what does not wait, or has come already. @returns for how long the link has enough, ms */
  spend(bytes: number): number {
    return this.share.take(bytes, nowUs());
  }

  take(bytes: number, send: () => void): void {
    const waitMs = this.spend(bytes);
    if (waitMs < 1) send();
    // Whoever waits for it has a connection, and that keeps the process going.
    else setTimeout(send, waitMs).unref();
  }

  /** Resolves when it is the turn of these bytes. */
  turn(bytes: number): Promise<void> {
    return new Promise((begin) => this.take(bytes, begin));
  }
}
