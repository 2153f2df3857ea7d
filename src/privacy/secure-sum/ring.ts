import { sha256 } from '@noble/hashes/sha2.js';
import { type Contributor, MAX_COMPLETE_SITES } from '../../protocol/secure-sum.ts';

/**
 * Who has masks with whom in a large sum: only with its neighbours (Bell et al., Secure single-server aggregation with (poly)logarithmic overhead, CCS 2020). Sites
 * stand in a ring, in an order that follows from the hash of all that the sum is about; each has a mask with the `reach` before and the `reach` after it (a Harary
 * graph).
 */
export interface Ring {
  /** Places of the sites, in the order of the ring. */
  readonly order: readonly number[];
  /** Where in it each site stands. */
  readonly standings: readonly number[];
  readonly reach: number;
}

/**
 * 8 ⌈log₂ n⌉: that many neighbours on each side, and members of the committee. A tenth of the sites may conspire with the coordinator, and 30 % vanish; what is
 * left to chance is computed in `test/privacy/large-sum.test.ts`, and told in docs/design/security.md.
 */
export const reachOf = (sites: number): number => 8 * Math.ceil(Math.log2(sites));

/** Of the `reach` sites after each contributor so many have to have handed in, too: more than conspire, so that one of them is honest. */
export const fewestInReach = (reach: number): number => Math.ceil((2 * reach) / 5);

/** Undefined where all have masks with all. */
export function ringOf(hash: Uint8Array, sites: number): Ring | undefined {
  if (sites <= MAX_COMPLETE_SITES) return undefined;
  const reach = reachOf(sites);
  const input = new Uint8Array(hash.length + 4);
  input.set(hash);
  const lot = (site: number): bigint => {
    new DataView(input.buffer).setUint32(hash.length, site, true);
    return new DataView(sha256(input).buffer).getBigUint64(0);
  };
  const lots = Array.from({ length: sites }, (_, site) => lot(site));
  const order = lots.map((_, site) => site).toSorted((a, b) => (lots[a]! < lots[b]! ? -1 : 1));
  const standings = new Array<number>(sites);
  for (const [standing, site] of order.entries()) standings[site] = standing;
  return { order, standings, reach };
}

/** Whom a site has seeds with, itself among them, in the order of the sites. */
export function partnersOf(site: number, sites: number, ring: Ring | undefined): readonly number[] {
  if (ring === undefined) return Array.from({ length: sites }, (_, other) => other);
  const { order, standings, reach } = ring;
  const first = standings[site]! - reach + sites;
  return Array.from({ length: 2 * reach + 1 }, (_, i) => order[(first + i) % sites]!).toSorted((a, b) => a - b);
}

/**
 * Whether masks that cancel out hold all honest contributors together: otherwise a coordinator could leave out the neighbours of one, and see its update. Each has an
 * honest contributor after it as long as fewer of any `reach` sites conspire than have to be there; the ring falls apart only where that fails twice.
 */
export function holdsTogether(contributors: readonly Contributor[], ring: Ring | undefined): boolean {
  if (ring === undefined) return true;
  const { order, standings, reach } = ring;
  const there = new Uint8Array(order.length);
  for (const { site } of contributors) there[standings[site]!] = 1;
  return contributors.every(({ site }) => {
    let after = 0;
    for (let i = 1; i <= reach; i++) after += there[(standings[site]! + i) % order.length]!;
    return after >= fewestInReach(reach);
  });
}
