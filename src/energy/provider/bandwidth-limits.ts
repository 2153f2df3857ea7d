import { describeLinkQuality } from '../../coordinator/report/link-text.ts';
import { BandwidthLimiter } from '../../exchange/net/bandwidth-limiter.ts';
import { bitRate } from '../../exchange/protocol/link-quality.ts';
import { ON_WIRE } from '../../exchange/protocol/link-share.ts';
import type { ExchangeBytes } from '../../island/core/platform.ts';
import type { IslandLink } from '../../island/node/run-island.ts';
import { duration } from '../../util/format.ts';
import { type LinkCaps, lowerCaps, NO_CAPS } from '../policy/index.ts';

/** The owner is told how long a round's transfers take only if they take at least this long. */
const NOTICED_S = 1;
const POLL_MS = 1_000;
/** If a round's transfers take longer than this, the island delays the others or misses the merge. */
const LONG_S = 3_600;

export interface LinkOptions {
  /** Bandwidth limits in bit/s. */
  readonly maxUp?: number;
  readonly maxDown?: number;
}

/** Limits an island's bandwidth to the lower of the command line's and the site schedule's current limits. */
export function openIslandLink(
  { maxUp, maxDown }: LinkOptions,
  siteLimits: () => LinkCaps = () => NO_CAPS,
  say: (sentence: string) => void,
): IslandLink & { close(): void } {
  const [up, down] = [new BandwidthLimiter(), new BandwidthLimiter()];
  const given: LinkCaps = { upBitsPerS: maxUp ?? null, downBitsPerS: maxDown ?? null };
  let caps = NO_CAPS;
  let exchange: ExchangeBytes | undefined;
  /** Reports in advance how long an exchange takes under the limits. */
  const reportExchangeTime = (): void => {
    const { upBitsPerS, downBitsPerS } = caps;
    if (exchange === undefined || (upBitsPerS === null && downBitsPerS === null)) return;
    const upS = secondsOf(exchange.upBytes, upBitsPerS);
    const downS = secondsOf(exchange.downBytes, downBitsPerS);
    if (upS + downS < NOTICED_S) return;
    say(`with these bandwidth limits, each exchange of the whole model takes at least ${duration(upS + downS)}`);
    if (upS + downS > LONG_S)
      say(
        "at this speed, merges may happen without this island. Raise the limit, or ask the host's operator for a smaller outer.upCodec or more outer.innerSteps",
      );
  };
  const follow = (): void => {
    const now = lowerCaps(given, siteLimits());
    if (now.upBitsPerS === caps.upBitsPerS && now.downBitsPerS === caps.downBitsPerS) return;
    caps = now;
    up.share.bitsPerS = now.upBitsPerS;
    down.share.bitsPerS = now.downBitsPerS;
    say(`bandwidth limits: upload ${limitText(now.upBitsPerS)}, download ${limitText(now.downBitsPerS)}`);
    reportExchangeTime();
  };
  follow();
  const timer = setInterval(follow, POLL_MS);
  return {
    up,
    down,
    welcomed(bytes) {
      const isNew = exchange === undefined;
      exchange = bytes;
      if (isNew) reportExchangeTime();
    },
    carried(quality) {
      const carried = describeLinkQuality(quality);
      if (carried !== '') say(`measured link: ${carried}`);
    },
    close: () => clearInterval(timer),
  };
}

const limitText = (bitsPerS: number | null): string => (bitsPerS === null ? 'unlimited' : bitRate(bitsPerS));
const secondsOf = (bytes: number, bitsPerS: number | null): number =>
  bitsPerS === null ? 0 : (8 * bytes * ON_WIRE) / bitsPerS;
