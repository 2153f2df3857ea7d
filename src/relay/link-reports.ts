import type { LinkMeter } from '../net/bandwidth-meter.ts';
import type { FrameAssembler } from '../protocol/frame.ts';
import { type RelayedLink, TELLING_MS } from '../protocol/relay.ts';

/** What a relay tells the coordinator of an island's own link. Of a fast one only once, which shows that this relay can: reports cross the link that the relay is there to spare. */
export class LinkReports {
  readonly #meter: LinkMeter;
  #wasSending = false;
  #wasSlow = false;
  /** The last report, as it was sent. */
  #told: string | undefined;

  constructor(meter: LinkMeter) {
    this.#meter = meter;
  }

  /** To be called every {@link TELLING_MS}. @param underway from the island @returns undefined where there is no news */
  next(underway: FrameAssembler['underway']): RelayedLink | undefined {
    const { inBitsPerS, outBitsPerS, receivingMs } = this.#meter;
    const { content, share = 0 } = underway ?? {};
    const isSending = content?.kind === 'contribution';
    const report = {
      upBitsPerS: inBitsPerS && Math.ceil(inBitsPerS),
      downBitsPerS: outBitsPerS && Math.ceil(outBitsPerS),
      receivingMs: receivingMs < TELLING_MS ? 0 : Math.round(receivingMs),
      arriving: isSending && this.#wasSending ? { fragment: content.fragment, share } : null,
    };
    this.#wasSending = isSending;
    this.#wasSlow ||= report.receivingMs > 0 || report.arriving !== null;
    const text = JSON.stringify(report);
    if (this.#told !== undefined && (!this.#wasSlow || text === this.#told)) return undefined;
    this.#told = text;
    return report;
  }
}
