import { type LinkCaps, lowerCaps, NO_CAPS } from '../energy/policy/index.ts';
import type { ExchangeBytes } from '../island/core/platform.ts';
import type { IslandLink } from '../island/node/run-island.ts';
import { LinkTurns } from '../net/bandwidth-limiter.ts';
import { bitRate } from '../protocol/link-quality.ts';
import { ON_WIRE } from '../protocol/link-share.ts';
import { duration } from '../util/format.ts';
import { linkWords } from './link-text.ts';

/** Below, nobody waits for it. */
const NOTICED_S = 1;
/** How often the owner's hours are looked at. */
const LOOK_MS = 1_000;
/** An exchange that takes longer holds up the others of a run, or is left out. */
const LONG_S = 3_600;

export interface LinkOptions {
  /** bit/s. */
  readonly maxUp?: number;
  readonly maxDown?: number;
}

/**
 * What an island may use of its owner's link: by its command line, and by the hours of its site. The lower cap holds.
 *
 * @param ofSite what the site allows now
 */
export function openIslandLink(
  { maxUp, maxDown }: LinkOptions,
  ofSite: () => LinkCaps = () => NO_CAPS,
  say: (sentence: string) => void,
): IslandLink & { close(): void } {
  const [up, down] = [new LinkTurns(), new LinkTurns()];
  const given: LinkCaps = { upBitsPerS: maxUp ?? null, downBitsPerS: maxDown ?? null };
  let caps = NO_CAPS;
  let exchange: ExchangeBytes | undefined;
  /** What the caps mean for a run, before anybody waits for it. */
  const tellTime = (): void => {
    const { upBitsPerS, downBitsPerS } = caps;
    if (exchange === undefined || (upBitsPerS === null && downBitsPerS === null)) return;
    const upS = secondsOf(exchange.upBytes, upBitsPerS);
    const downS = secondsOf(exchange.downBytes, downBitsPerS);
    if (upS + downS < NOTICED_S) return;
    say(`with these caps each exchange of the whole model takes ${duration(upS + downS)} at least`);
    if (upS + downS > LONG_S)
      say(
        'that is long: the others may be merged without it. Raise the cap, or ask the host for a smaller outer.upCodec or more outer.innerSteps',
      );
  };
  const follow = (): void => {
    const now = lowerCaps(given, ofSite());
    if (now.upBitsPerS === caps.upBitsPerS && now.downBitsPerS === caps.downBitsPerS) return;
    caps = now;
    up.share.bitsPerS = now.upBitsPerS;
    down.share.bitsPerS = now.downBitsPerS;
    say(`of its link it uses ${words(now.upBitsPerS)} to send, and ${words(now.downBitsPerS)} to receive`);
    tellTime();
  };
  follow();
  const timer = setInterval(follow, LOOK_MS);
  return {
    up,
    down,
    welcomed(bytes) {
      const isNew = exchange === undefined;
      exchange = bytes;
      if (isNew) tellTime();
    },
    carried(quality) {
      const carried = linkWords(quality);
      if (carried !== '') say(`its link: ${carried}`);
    },
    close: () => clearInterval(timer),
  };
}

const words = (bitsPerS: number | null): string => (bitsPerS === null ? 'all' : `${bitRate(bitsPerS)} at most`);
const secondsOf = (bytes: number, bitsPerS: number | null): number =>
  bitsPerS === null ? 0 : (8 * bytes * ON_WIRE) / bitsPerS;
