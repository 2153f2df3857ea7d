import { contextOf, type SumContext } from '../../../src/exchange/privacy/secure-sum/committee.ts';
import { meanOf, toWords } from '../../../src/exchange/privacy/secure-sum/fixed-point.ts';
import type { MaskingKeys } from '../../../src/exchange/privacy/secure-sum/keys.ts';
import { addMasks } from '../../../src/exchange/privacy/secure-sum/masks.ts';
import { type Masking, maskingOf, sharesOf } from '../../../src/exchange/privacy/secure-sum/site.ts';
import { unmask } from '../../../src/exchange/privacy/secure-sum/unmask.ts';
import type { ShareHolders } from '../../../src/exchange/protocol/secure-sum.ts';
import { quickKeys } from './quick-keys.ts';

/** In-process sites and coordinator for secure aggregation tests. */

export const random = (bytes: number): Uint8Array => crypto.getRandomValues(new Uint8Array(bytes));

export interface TestSite {
  readonly place: number;
  readonly keys: MaskingKeys;
  readonly numbers: Float32Array;
  readonly weight: number;
}

const RANGE = 4;
const MODEL = 'the model';
const RUN = 'ward-1';

export function federation(count: number, holders?: ShareHolders) {
  const sites = Array.from(
    { length: count },
    (_, place): TestSite => ({
      place,
      keys: quickKeys(random),
      numbers: Float32Array.from({ length: 40 }, (_, i) => Math.sin(place + i) * RANGE),
      weight: (place + 1) / count,
    }),
  );
  const named = sites.map(({ place, keys }) => ({
    island: `site-${place}`,
    key: 'k'.repeat(43),
    masking: keys.public,
    signature: 's'.repeat(86),
  }));
  return {
    sites,
    run: RUN,
    context: contextOf(RUN, 0, 1, { session: '1-100', sites: named, wholeWeight: 1 }, holders),
  };
}

export interface MaskedUpload {
  readonly site: number;
  readonly round: number;
  readonly words: Uint32Array<ArrayBuffer>;
  readonly masking: Masking;
}

export function maskedUpload(
  { place, keys }: TestSite,
  context: SumContext,
  numbers: Float32Array,
  weight: number,
  model = MODEL,
): MaskedUpload {
  const masking = maskingOf(keys, place, context, { round: 1, model }, random);
  const { words } = toWords(numbers, weight, { range: RANGE, sites: context.sites.length, headroom: 0 });
  addMasks(words, masking.masks);
  return { site: place, round: 1, words, masking };
}

/** The masks that the coordinator reconstructs when these members respond. */
export function unmasked(
  context: SumContext,
  contributions: readonly MaskedUpload[],
  sites: readonly TestSite[],
  members: readonly number[],
  tamper = (_member: number, answer: Uint8Array): Uint8Array => answer,
) {
  const answers = new Map(
    members.map((site) => {
      const member = context.committee.indexOf(site);
      const sealed = contributions.map(({ masking, ...who }) => ({ ...who, sealed: masking.sealed[member]! }));
      return [member, tamper(member, sharesOf(sites[site]!.keys, site, context, sealed)!)] as const;
    }),
  );
  const commitments = contributions.map(({ masking }) => masking.commitments);
  const unmasking = unmask(context, contributions, commitments, answers, random);
  return unmasking.kind === 'open' ? unmasking.masks : undefined;
}

/** The mean and weight that the coordinator decodes. */
export function opened(...[context, contributions, ...rest]: Parameters<typeof unmasked>) {
  const masks = unmasked(context, contributions, ...rest);
  if (masks === undefined) return undefined;
  const sum = contributions.reduce(
    (total, { words }) => total.map((word, i) => word + words[i]!),
    new Uint32Array(contributions[0]!.words.length),
  );
  addMasks(sum, masks);
  return meanOf(sum, { range: RANGE, sites: context.sites.length, headroom: 0 });
}
