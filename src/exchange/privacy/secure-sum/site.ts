import { chacha20 } from '@noble/ciphers/chacha.js';
import { sha256 } from '@noble/hashes/sha2.js';
import { type Contributor, MAX_COMMITTEE, SEED_BYTES } from '../../protocol/secure-sum.ts';
import type { SumContext } from './committee.ts';
import { keyFor, type MaskingKeys, NONCE_BYTES, type Random, seal, unseal } from './keys.ts';
import type { Mask } from './masks.ts';
import { partnersOf } from './ring.ts';
import { split, valueAt } from './shamir.ts';

/**
 * The site's side of secure aggregation. An update is hidden by a self mask and by pairwise masks that cancel in the
 * sum, shared with every other site or, in a large sum, with its neighbors (Bonawitz et al., CCS 2017; Bell et al., CCS
 * 2020). A site uploads once and may then disconnect, because a committee holds shares of all seeds. For each site the
 * committee releases either the self-mask seed, if the site contributed, or its pairwise seeds, if it dropped out, but
 * never both (Ma et al., Flamingo, S&P 2023, figure 3).
 */

export interface Masking {
  /** The seeds of the site's secure aggregation masks. They are secret and never sent in the clear. */
  readonly masks: readonly Mask[];
  /** Concatenated SHA-256 of each seed, in site order. The self-mask seed is at the site's own position. */
  readonly commitments: Uint8Array;
  /** For each committee member, its encrypted shares of the seeds, in the same order. */
  readonly sealed: readonly Uint8Array[];
}

export interface MaskContext {
  readonly round: number;
  /**
   * Identifies the model that the site trained from. It enters the mask keys, so masks cancel only between sites with
   * the same model. Otherwise a coordinator could give all but one site a model with zero gradients and read that
   * site's update from the sum (Pasquini et al., CCS 2022).
   */
  readonly model: string;
}

/** @param me this site's index in the sum */
export function maskingOf(
  own: MaskingKeys,
  me: number,
  context: SumContext,
  { round, model }: MaskContext,
  random: Random,
): Masking {
  const { sites, hash, ring } = context;
  const partners = partnersOf(me, sites.length, ring);
  const seeds = partners.map((site) =>
    site === me ? random(SEED_BYTES) : keyFor(own, sites[site]!.masking, hash, `mask ${model}`),
  );
  return {
    masks: seeds.map((seed, i) => ({ seed, sign: signOf(me, partners[i]!) })),
    commitments: joined(seeds.map((seed) => sha256(seed))),
    sealed: (derivedShares(context) > 0 ? partlyDerived : allSealed)(own, me, context, round, seeds, random),
  };
}

/** The key for the shares that one site sends to one committee member in one round. */
const shareKey = (
  own: MaskingKeys,
  other: string,
  { hash }: SumContext,
  how: 'shares' | 'drawn',
  part: { readonly from: number; readonly to: number; readonly round: number },
): Uint8Array => keyFor(own, other, hash, `${how} ${part.from} ${part.to} ${part.round}`);

type SealedShares = (
  own: MaskingKeys,
  me: number,
  context: SumContext,
  round: number,
  seeds: readonly Uint8Array[],
  random: Random,
) => readonly Uint8Array[];

const allSealed: SealedShares = (own, me, context, round, seeds, random) => {
  const { sites, committee, threshold } = context;
  const shares = seeds.map((seed) => split(seed, threshold, committee.length, random));
  return committee.map((to, place) =>
    seal(
      shareKey(own, sites[to]!.masking, context, 'shares', { from: me, to, round }),
      joined(shares.map((ofSeed) => ofSeed[place]!)),
      random,
    ),
  );
};

/**
 * `threshold` − 1 shares can be chosen freely. In a large committee, that many members derive their shares from a
 * pairwise key and receive only a nonce, which saves bandwidth.
 */
export const derivedShares = ({ committee, threshold }: Pick<SumContext, 'committee' | 'threshold'>): number =>
  committee.length > MAX_COMMITTEE ? threshold - 1 : 0;

const draw = (key: Uint8Array, nonce: Uint8Array, bytes: number): Uint8Array =>
  chacha20(key, nonce, new Uint8Array(bytes));

const partlyDerived: SealedShares = (own, me, context, round, seeds, random) => {
  const { sites, committee } = context;
  const nonce = random(NONCE_BYTES);
  const drawn = committee.slice(0, derivedShares(context)).map((to) => {
    const key = shareKey(own, sites[to]!.masking, context, 'drawn', { from: me, to, round });
    return draw(key, nonce, SEED_BYTES * seeds.length);
  });
  const fixed = [joined(seeds), ...drawn].map((bytes, holder) => ({ holder, bytes }));
  return committee.map((to, place) =>
    place < drawn.length
      ? nonce
      : seal(
          shareKey(own, sites[to]!.masking, context, 'shares', { from: me, to, round }),
          valueAt(fixed, place + 1),
          random,
        ),
  );
};

/** In each pair, the site with the lower index adds the mask and the other subtracts it. A self mask is added. */
export const signOf = (site: number, other: number): 1 | -1 => (other >= site ? 1 : -1);

export const joined = (parts: readonly Uint8Array[]): Uint8Array => {
  const all = new Uint8Array(parts.reduce((sum, { length }) => sum + length, 0));
  let offset = 0;
  for (const part of parts) {
    all.set(part, offset);
    offset += part.length;
  }
  return all;
};

/** A contributor, with the shares that it encrypted for one committee member. */
export type Sealed = Contributor & { readonly sealed: Uint8Array };

/**
 * A committee member's response. For each contributor in order: the share of its self-mask seed, then the shares of its
 * pairwise seeds with dropped sites.
 *
 * @returns undefined if a share fails to decrypt, for example because it belongs to another sum, round or site
 */
export function sharesOf(
  own: MaskingKeys,
  me: number,
  context: SumContext,
  contributors: readonly Sealed[],
): Uint8Array | undefined {
  const { sites, committee } = context;
  const isDerived = committee.indexOf(me) < derivedShares(context);
  const given: Uint8Array[] = [];
  for (const [i, { seeds, partners }] of seedsToOpen(context, contributors).entries()) {
    const { site, round, sealed } = contributors[i]!;
    const bytes = SEED_BYTES * partners;
    const key = shareKey(own, sites[site]!.masking, context, isDerived ? 'drawn' : 'shares', {
      from: site,
      to: me,
      round,
    });
    if (isDerived && sealed.length !== NONCE_BYTES) return undefined;
    const shares = isDerived ? draw(key, sealed, bytes) : unseal(key, sealed);
    if (shares?.length !== bytes) return undefined;
    for (const { place } of seeds) given.push(shares.subarray(SEED_BYTES * place, SEED_BYTES * (place + 1)));
  }
  return joined(given);
}

/** The seeds of one contributor that are needed to unmask a sum. */
export interface SeedsToOpen {
  /** Each seed's partner and its position among the contributor's seeds. A self mask's partner is the contributor. */
  readonly seeds: readonly { readonly with: number; readonly place: number }[];
  /** The contributor's total number of seeds. */
  readonly partners: number;
}

/** Lists the needed seeds per contributor, in the order in which committee members send their shares. */
export function seedsToOpen(
  { sites, ring }: Pick<SumContext, 'sites' | 'ring'>,
  contributors: readonly Contributor[],
): readonly SeedsToOpen[] {
  const there = new Set(contributors.map(({ site }) => site));
  return contributors.map(({ site }) => {
    const seeds = partnersOf(site, sites.length, ring).map((other, place) => ({ with: other, place }));
    const missing = seeds.filter((seed) => !there.has(seed.with));
    return { seeds: [seeds.find((seed) => seed.with === site)!, ...missing], partners: seeds.length };
  });
}
