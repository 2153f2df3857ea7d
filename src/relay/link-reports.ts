import type { BandwidthMeter } from '../net/bandwidth-meter.ts';
import type { FrameAssembler } from '../protocol/frame.ts';
import { LINK_REPORT_INTERVAL_MS, type RelayedLink } from '../protocol/relay.ts';

/**
 * Reports an island's bandwidth to the coordinator. A fast link is reported only once, to show that the relay supports
 * reports, because they use the uplink that the relay is meant to relieve.
 */
export class LinkReports {
  readonly #meter: BandwidthMeter;
  #wasSending = false;
  #wasSlow = false;
  /** The last report sent, as JSON. */
  #lastReport: string | undefined;

  constructor(meter: BandwidthMeter) {
    this.#meter = meter;
  }

  /**
   * Call every {@link LINK_REPORT_INTERVAL_MS}. @param underway the island's upload in progress @returns undefined if no report is
   * needed
   */
  next(underway: FrameAssembler['underway']): RelayedLink | undefined {
    const { inBitsPerS, outBitsPerS, receivingMs } = this.#meter;
    const { content, share = 0 } = underway ?? {};
    const isSending = content?.kind === 'contribution';
    const report = {
      upBitsPerS: inBitsPerS && Math.ceil(inBitsPerS),
      downBitsPerS: outBitsPerS && Math.ceil(outBitsPerS),
      receivingMs: receivingMs < LINK_REPORT_INTERVAL_MS ? 0 : Math.round(receivingMs),
      arriving: isSending && this.#wasSending ? { fragment: content.fragment, share } : null,
    };
    this.#wasSending = isSending;
    this.#wasSlow ||= report.receivingMs > 0 || report.arriving !== null;
    const text = JSON.stringify(report);
    if (this.#lastReport !== undefined && (!this.#wasSlow || text === this.#lastReport)) return undefined;
    this.#lastReport = text;
    return report;
  }
}
