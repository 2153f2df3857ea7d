import { contextOf } from '../../../src/exchange/privacy/secure-sum/committee.ts';
import { meanOf, toWords } from '../../../src/exchange/privacy/secure-sum/fixed-point.ts';
import { newMaskingKeys } from '../../../src/exchange/privacy/secure-sum/keys.ts';
import { addMasks } from '../../../src/exchange/privacy/secure-sum/masks.ts';
import { maskingOf, sharesOf } from '../../../src/exchange/privacy/secure-sum/site.ts';
import { unmask } from '../../../src/exchange/privacy/secure-sum/unmask.ts';
import { maskingKeyText, sumText, unmaskText } from '../../../src/exchange/protocol/secure-sum.ts';

/**
 * Test vectors for secure aggregation with four sites, the last of which drops out. Randomness is replaced by counters.
 */

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');
const RUN = 'demo-00000000';
/** Hashes of the preparation, the frozen weights (none here), and the fragment. */
const MODEL = ['ab'.repeat(32), '', 'cd'.repeat(32)].join(' ');
const RANGE = 8;
const NUMBERS = [
  [1, -0.5, 9],
  [0.25, 0, -8],
  [-1, 0.125, 2],
];

/** Returns consecutive byte values, starting at `first`. */
export function counting(first: number): (bytes: number) => Uint8Array {
  let next = first;
  return (bytes) => Uint8Array.from({ length: bytes }, () => next++ % 256);
}

export function secureSum() {
  const names = ['attic', 'cellar', 'garage', 'shed'];
  const sites = names.map((island, i) => ({
    island,
    keys: newMaskingKeys(counting(40 * i + 1)),
    random: counting(7 * i),
  }));
  const sum = {
    session: '3-120000',
    sites: sites.map(({ island, keys }) => ({
      island,
      key: 'A'.repeat(43),
      masking: keys.public,
      signature: 'A'.repeat(86),
    })),
    wholeWeight: 20_480,
  };
  const context = contextOf(RUN, 0, 3, sum);
  const fixed = { range: RANGE, sites: sites.length, headroom: 0 };
  const handedIn = NUMBERS.map((numbers, site) => {
    const { keys, random } = sites[site]!;
    const masking = maskingOf(keys, site, context, { round: 4, model: MODEL }, random);
    const { words } = toWords(Float32Array.from(numbers), 1 / (site + 1), fixed);
    const plain = hex(new Uint8Array(words.buffer));
    addMasks(words, masking.masks);
    return { site, round: 4, numbers, weight: 1 / (site + 1), plain, masking, words };
  });
  const answers = context.committee.slice(0, context.threshold).map((member, place) => {
    const sealed = handedIn.map(({ site, round, masking }) => ({ site, round, sealed: masking.sealed[place]! }));
    return [place, sharesOf(sites[member]!.keys, member, context, sealed)!] as const;
  });
  const opened = unmask(
    context,
    handedIn,
    handedIn.map(({ masking }) => masking.commitments),
    new Map(answers),
    counting(0),
  );
  if (opened.kind !== 'open') throw new Error('the vectors do not open');
  const total = new Uint32Array(4);
  for (const { words } of handedIn) for (let i = 0; i < total.length; i++) total[i]! += words[i]!;
  addMasks(total, opened.masks);
  return {
    about:
      'A secure sum of four sites, of which the last does not hand in (docs/reference/protocol-extensions.md, secure sums). Bytes are in hexadecimal digits; what would be random counts up.',
    run: RUN,
    fragment: 0,
    version: 3,
    sum,
    secrets: sites.map(({ keys }) => hex(keys.secret)),
    texts: {
      maskingKey: maskingKeyText(RUN, 'attic', sites[0]!.keys.public),
      sum: sumText(RUN, 0, 3, sum),
      unmask: unmaskText(RUN, 0, sum.session, handedIn),
    },
    model: MODEL,
    hash: hex(context.hash),
    committee: context.committee,
    threshold: context.threshold,
    range: RANGE,
    handedIn: handedIn.map(({ masking, words, ...rest }) => ({
      ...rest,
      seeds: masking.masks.map(({ seed, sign }) => ({ seed: hex(seed), sign })),
      payload: hex(new Uint8Array(words.buffer)),
      commitments: hex(masking.commitments),
      sealed: masking.sealed.map(hex),
    })),
    answers: answers.map(([member, shares]) => ({ member, shares: hex(shares) })),
    left: opened.masks.map(({ seed, sign }) => ({ seed: hex(seed), sign })),
    mean: [...meanOf(total, fixed).mean],
  };
}
