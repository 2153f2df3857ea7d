import { sha256 } from '@noble/hashes/sha2.js';
import { MAX_COMMITTEE, type ShareHolders, type Sum, sumText } from '../../protocol/secure-sum.ts';
import { type Ring, ringOf } from './ring.ts';

/** Public parameters of one secure sum. Every site derives the same values from the coordinator's announcement. */
export interface SumContext {
  readonly sites: Sum['sites'];
  /** SHA-256 of run, fragment, version, session and sites. */
  readonly hash: Uint8Array;
  /** Indices of the sites that hold secret shares of the mask seeds. */
  readonly committee: readonly number[];
  /** Number of committee members needed to reconstruct a seed. */
  readonly threshold: number;
  /** The neighbor graph of a large sum. Undefined if every pair of sites shares a mask. */
  readonly ring: Ring | undefined;
  /** Signatures on the contributor list needed before shares are released. 0 if every site is a committee member. */
  readonly witnesses: number;
}

/**
 * More than two thirds. To show two groups different contributor lists, a coordinator would need a third of the members
 * to collude (Bonawitz et al., CCS 2017, section 6.2; Ma et al., Flamingo, S&P 2023, section 4).
 */
export const thresholdOf = (members: number): number => Math.floor((2 * members) / 3) + 1;

/** Signatures needed on the contributor list: over 3/5 of sites, so two conflicting lists need 1/5 to sign both. */
export const witnessesOf = (sites: number): number => Math.floor((3 * sites) / 5) + 1;

/** @param holders the run's `outer.secureAggregation.committee` */
export function contextOf(
  run: string,
  fragment: number,
  version: number,
  sum: Sum,
  holders?: ShareHolders | undefined,
): SumContext {
  const hash = sha256(new TextEncoder().encode(sumText(run, fragment, version, sum, holders)));
  const { sites } = sum;
  const ring = ringOf(hash, sites.length);
  const about = { sites, hash, ring };
  // The witnesses already prevent conflicting lists, so a majority of a large committee suffices. This tolerates 30%
  // dropouts.
  if (ring !== undefined)
    return {
      ...about,
      committee: ring.order.slice(0, ring.reach),
      threshold: Math.floor(ring.reach / 2) + 1,
      witnesses: witnessesOf(sites.length),
    };
  const members = holders === 'all' ? sites.length : Math.min(sites.length, MAX_COMMITTEE);
  // The round's hash selects the first committee member, so the committee rotates between rounds.
  const first = new DataView(hash.buffer, hash.byteOffset).getUint32(0, true) % Math.max(1, sites.length);
  return {
    ...about,
    committee: Array.from({ length: members }, (_, i) => (first + i) % sites.length),
    threshold: thresholdOf(members),
    witnesses: members < sites.length ? witnessesOf(sites.length) : 0,
  };
}
