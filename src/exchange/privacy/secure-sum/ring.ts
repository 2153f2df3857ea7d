import { sha256 } from '@noble/hashes/sha2.js';
import { type Contributor, MAX_COMPLETE_SITES } from '../../protocol/secure-sum.ts';

/**
 * The sparse masking graph of a large sum (Bell et al., Secure single-server aggregation with (poly)logarithmic
 * overhead, CCS 2020). The sum's hash orders the sites in a ring. Each shares a mask with the `reach` sites on either
 * side (a Harary graph).
 */
export interface Ring {
  /** Site indices in ring order. */
  readonly order: readonly number[];
  /** Ring position of each site: the inverse of `order`. */
  readonly standings: readonly number[];
  readonly reach: number;
}

/**
 * Neighbors on each side, and committee size: 8 ⌈log₂ n⌉. This tolerates 10% of sites colluding with the coordinator
 * and 30% dropping out. `test/exchange/privacy/large-sum.test.ts` computes the failure probability; see docs/design/security.md.
 */
export const reachOf = (sites: number): number => 8 * Math.ceil(Math.log2(sites));

/** Minimum contributors among a site's `reach` ring successors: more than are likely to collude, so one is honest. */
export const minContributorsInReach = (reach: number): number => Math.ceil((2 * reach) / 5);

/** Returns undefined for a small sum, in which every pair of sites shares a mask. */
export function ringOf(hash: Uint8Array, sites: number): Ring | undefined {
  if (sites <= MAX_COMPLETE_SITES) return undefined;
  const reach = reachOf(sites);
  const input = new Uint8Array(hash.length + 4);
  input.set(hash);
  const sortKey = (site: number): bigint => {
    new DataView(input.buffer).setUint32(hash.length, site, true);
    return new DataView(sha256(input).buffer).getBigUint64(0);
  };
  const sortKeys = Array.from({ length: sites }, (_, site) => sortKey(site));
  const order = sortKeys.map((_, site) => site).toSorted((a, b) => (sortKeys[a]! < sortKeys[b]! ? -1 : 1));
  const standings = new Array<number>(sites);
  for (const [position, site] of order.entries()) standings[site] = position;
  return { order, standings, reach };
}

/** The sites with which `site` shares a seed, including itself, in ascending order. */
export function partnersOf(site: number, sites: number, ring: Ring | undefined): readonly number[] {
  if (ring === undefined) return Array.from({ length: sites }, (_, other) => other);
  const { order, standings, reach } = ring;
  const first = standings[site]! - reach + sites;
  return Array.from({ length: 2 * reach + 1 }, (_, i) => order[(first + i) % sites]!).toSorted((a, b) => a - b);
}

/**
 * Whether pairwise masks connect all honest contributors. Otherwise a coordinator could drop one site's neighbors and
 * see its update. Each contributor has an honest successor unless {@link minContributorsInReach} of `reach` adjacent sites
 * collude, and the ring disconnects only if that happens in two places.
 */
export function isRingConnected(contributors: readonly Contributor[], ring: Ring | undefined): boolean {
  if (ring === undefined) return true;
  const { order, standings, reach } = ring;
  const there = new Uint8Array(order.length);
  for (const { site } of contributors) there[standings[site]!] = 1;
  return contributors.every(({ site }) => {
    let after = 0;
    for (let i = 1; i <= reach; i++) after += there[(standings[site]! + i) % order.length]!;
    return after >= minContributorsInReach(reach);
  });
}
