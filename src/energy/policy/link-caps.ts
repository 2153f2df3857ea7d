import { isWithin, localTime } from './local-time.ts';
import type { Policy } from './policy-schema.ts';

/** Bandwidth limits per direction, bit/s; null for unlimited. */
export interface LinkCaps {
  readonly upBitsPerS: number | null;
  readonly downBitsPerS: number | null;
}

export const NO_CAPS: LinkCaps = { upBitsPerS: null, downBitsPerS: null };

/** The policy's bandwidth limits at `atMs`. A time window that limits one direction leaves the other unchanged. */
export function linkCapsAt({ link }: Pick<Policy, 'link'>, atMs: number, timeZone: string): LinkCaps {
  if (link === undefined) return NO_CAPS;
  const local = link.hours.length === 0 ? undefined : localTime(atMs, timeZone);
  const now = local === undefined ? [] : link.hours.filter((hours) => isWithin(hours, local));
  const capOf = (key: 'maxUpMbitPerS' | 'maxDownMbitPerS'): number | null => {
    const ofNow = now.flatMap((hours) => hours[key] ?? []);
    const cap = ofNow.length > 0 ? Math.min(...ofNow) : link[key];
    return cap === undefined ? null : 1e6 * cap;
  };
  return { upBitsPerS: capOf('maxUpMbitPerS'), downBitsPerS: capOf('maxDownMbitPerS') };
}

export function lowerCaps(a: LinkCaps, b: LinkCaps): LinkCaps {
  const lower = (one: number | null, other: number | null): number | null =>
    one === null ? other : other === null ? one : Math.min(one, other);
  return {
    upBitsPerS: lower(a.upBitsPerS, b.upBitsPerS),
    downBitsPerS: lower(a.downBitsPerS, b.downBitsPerS),
  };
}
