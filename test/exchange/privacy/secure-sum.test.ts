import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { contextOf } from '../../../src/exchange/privacy/secure-sum/committee.ts';
import { meanOf, toWords } from '../../../src/exchange/privacy/secure-sum/fixed-point.ts';
import { isMaskingKey } from '../../../src/exchange/privacy/secure-sum/keys.ts';
import { addMasks } from '../../../src/exchange/privacy/secure-sum/masks.ts';
import { combine, split } from '../../../src/exchange/privacy/secure-sum/shamir.ts';
import { sharesOf } from '../../../src/exchange/privacy/secure-sum/site.ts';
import { federation, maskedUpload, opened, random, unmasked } from './federation.ts';

const RANGE = 4;

describe('a secure sum', () => {
  test('is the weighted mean of the contributors, despite dropouts', async () => {
    await fc.assert(
      fc.property(
        fc.integer({ min: 3, max: 14 }),
        fc.array(fc.double({ min: 0, max: 1, noNaN: true }), { minLength: 14, maxLength: 14 }),
        (count, lots) => {
          const { sites, context } = federation(count);
          const there = sites.filter((_, site) => lots[site]! < 0.8);
          if (there.length === 0) return;
          const contributions = there.map((site) => maskedUpload(site, context, site.numbers, site.weight));
          // The maximum number of committee members drop out.
          const members = context.committee.slice(context.committee.length - context.threshold);
          const { mean, weight } = opened(context, contributions, sites, members)!;
          const total = there.reduce((sum, site) => sum + site.weight, 0);
          expect(weight).toBeCloseTo(total, 6);
          for (const [i, value] of mean.entries()) {
            const plain = there.reduce((sum, site) => sum + site.weight * site.numbers[i]!, 0) / total;
            // Each site rounds once, by half a step at most.
            expect(Math.abs(value - plain)).toBeLessThan((2 * RANGE * count * count) / (total * 2 ** 31) + 2.4e-7);
          }
        },
      ),
      { numRuns: 25 },
    );
  });

  test('reveals nothing if the coordinator gives the other sites a different model', () => {
    const { sites, context } = federation(4);
    // The other sites' model yields zero updates.
    const nothing = new Float32Array(40);
    const contributions = sites.map((site) =>
      site.place === 0
        ? maskedUpload(site, context, site.numbers, 1)
        : maskedUpload(site, context, nothing, 1, 'a broken model'),
    );
    const sum = contributions.reduce(
      (total, { words }) => total.map((word, i) => word + words[i]!),
      new Uint32Array(41),
    );
    addMasks(sum, unmasked(context, contributions, sites, context.committee)!);
    // No word of a single unmasked update would exceed a quarter of the range.
    expect(new Int32Array(sum.buffer).filter((word) => Math.abs(word) > 2 ** 29 + 4).length).toBeGreaterThan(15);
  });

  test('cannot be unmasked below the threshold', () => {
    const { sites, context } = federation(7);
    const contributions = sites.map((site) => maskedUpload(site, context, site.numbers, 1));
    expect(context.threshold).toBe(5);
    expect(opened(context, contributions, sites, context.committee.slice(0, 4))).toBeUndefined();
    expect(opened(context, contributions, sites, context.committee.slice(0, 5))).toBeDefined();
  });

  test('tolerates wrong shares if enough members are honest', () => {
    const { sites, context } = federation(7);
    const contributions = sites.slice(0, 6).map((site) => maskedUpload(site, context, site.numbers, 1));
    const lie = (member: number, answer: Uint8Array): Uint8Array =>
      member < 2 ? answer.map((byte) => byte ^ 1) : answer;
    const honest = opened(context, contributions, sites, context.committee)!;
    expect(opened(context, contributions, sites, context.committee, lie)).toEqual(honest);
    const tooMany = (member: number, answer: Uint8Array): Uint8Array =>
      member < 3 ? answer.map((b) => b ^ 1) : answer;
    expect(opened(context, contributions, sites, context.committee, tooMany)).toBeUndefined();
  });

  test('needs more than two thirds of all sites where all hold shares', () => {
    const { sites, context } = federation(13, 'all');
    expect([context.committee.length, context.threshold, context.witnesses]).toEqual([13, 9, 0]);
    const contributions = sites.slice(2).map((site) => maskedUpload(site, context, site.numbers, 1));
    const few = opened(context, contributions, sites, context.committee.slice(0, 9))!;
    expect(few.weight).toBeCloseTo(11, 6);
    expect(opened(context, contributions, sites, context.committee.slice(4))).toEqual(few);
    expect(opened(context, contributions, sites, context.committee.slice(0, 8))).toBeUndefined();
  });

  test('hides each update from an honest-but-curious coordinator, for any dropout pattern', async () => {
    const phase = fc.constantFrom('on time', 'before', 'late');
    await fc.assert(
      fc.property(
        fc.array(phase, { minLength: 4, maxLength: 13 }),
        fc.constantFrom('all', undefined),
        (phases, holders) => {
          const { sites, context } = federation(phases.length, holders);
          const of = (wanted: string) => sites.filter((_, site) => phases[site] === wanted);
          fc.pre(of('on time').length >= 3);
          // The updates are zero, so any nonzero word comes from a mask.
          const [inTime, late] = ['on time', 'late'].map((when) =>
            of(when).map((site) => maskedUpload(site, context, new Float32Array(40), 1)),
          );
          const members = context.committee.slice(context.committee.length - context.threshold);
          const masks = unmasked(context, inTime!, sites, members)!;
          const known = new Set(masks.map(({ seed }) => seed.join()));
          for (const { words, masking } of [...inTime!, ...late!]) {
            const left = words.slice();
            const opened = masking.masks.filter(({ seed }) => known.has(seed.join()));
            addMasks(
              left,
              opened.map(({ seed, sign }) => ({ seed, sign: sign === 1 ? -1 : 1 })),
            );
            expect(new Set(left).size).toBeGreaterThan(38);
          }
        },
      ),
      { numRuns: 15 },
    );
  });

  test('rejects shares from another sum, round or site', () => {
    const { sites, context, run } = federation(4);
    const [first, second] = sites.map((site) => maskedUpload(site, context, site.numbers, 1));
    const member = context.committee[0]!;
    const own = sites[member]!.keys;
    const asked = { site: 0, round: 1, sealed: first!.masking.sealed[0]! };
    expect(sharesOf(own, member, context, [asked])).toBeDefined();
    expect(sharesOf(own, member, context, [{ ...asked, round: 2 }])).toBeUndefined();
    expect(sharesOf(own, member, context, [{ ...asked, sealed: second!.masking.sealed[0]! }])).toBeUndefined();
    expect(sharesOf(own, member, context, [{ ...asked, sealed: first!.masking.sealed[1]! }])).toBeUndefined();
    const other = contextOf(run, 0, 2, {
      session: 'another',
      sites: [...context.sites],
      wholeWeight: 1,
    });
    expect(sharesOf(own, member, { ...context, hash: other.hash }, [asked])).toBeUndefined();
  });

  test('makes a single masked update look uniformly random', () => {
    const { sites, context } = federation(4);
    // The update is zero, so any nonzero word comes from a mask.
    const { words } = maskedUpload(sites[0]!, context, new Float32Array(65_536), 1);
    const counts = new Array<number>(256).fill(0);
    for (const byte of new Uint8Array(words.buffer)) counts[byte]!++;
    const expected = (4 * words.length) / 256;
    const chiSquared = counts.reduce((sum, count) => sum + (count - expected) ** 2 / expected, 0);
    // With 255 degrees of freedom, χ² exceeds 400 once in 10⁸.
    expect(chiSquared).toBeLessThan(400);
    expect(chiSquared).toBeGreaterThan(140);
  });

  test('hides a late update even after its pairwise masks are revealed', () => {
    const { sites, context } = federation(4);
    const late = maskedUpload(sites[3]!, context, new Float32Array(4_096), 1);
    const contributions = sites.slice(0, 3).map((site) => maskedUpload(site, context, site.numbers, 1));
    opened(context, contributions, sites, context.committee);
    const words = late.words.slice();
    // The coordinator knows site 3's pairwise seeds, but not its self mask.
    addMasks(
      words,
      late.masking.masks.slice(0, 3).map((mask) => ({ ...mask, sign: mask.sign === 1 ? -1 : 1 })),
    );
    expect(new Set(words).size).toBeGreaterThan(4_000);
  });
});

describe('fixed point', () => {
  const fixed = { range: RANGE, sites: 3, headroom: 0 };
  test('clamps and counts out-of-range values, and never overflows', () => {
    const { words, clipped } = toWords(Float32Array.of(1e30, -5, RANGE, 0), 1, fixed);
    expect(clipped).toBe(2);
    const sum = words.map((word) => 3 * word);
    expect([...meanOf(sum, fixed).mean]).toEqual([RANGE, -RANGE, RANGE, 0]);
  });
  test('rejects non-finite values', () => {
    expect(() => toWords(Float32Array.of(Number.NaN), 1, fixed)).toThrow(/HELIO-2002|not finite/);
  });
  test('gives no mean if masks remain in the sum or a site sent garbage', () => {
    const { words } = toWords(new Float32Array(1_000), 1, fixed);
    // This seed gives a positive weight word, as half of all seeds do.
    addMasks(words, [{ seed: new Uint8Array(32).fill(3), sign: 1 }]);
    expect(meanOf(words, fixed)).toEqual({ mean: new Float32Array(1_000), weight: 0 });
  });
  test('has no mean without weight', () => {
    const { words } = toWords(Float32Array.of(1), 0, fixed);
    expect(meanOf(words, fixed)).toEqual({ mean: Float32Array.of(0), weight: 0 });
  });
});

describe('Shamir shares', () => {
  test('reconstruct the secret from any threshold of them, in any order', async () => {
    const holders = fc.shuffledSubarray([0, 1, 2, 3, 4, 5, 6], { minLength: 5 });
    await fc.assert(
      fc.property(fc.uint8Array({ minLength: 32, maxLength: 32 }), holders, (secret, who) => {
        const shares = split(secret, 5, 7, random);
        expect(combine(who.map((place) => ({ holder: place + 1, bytes: shares[place]! })))).toEqual(secret);
      }),
    );
  });
  test('are uniformly distributed below the threshold', () => {
    const seen = new Set<number>();
    for (let i = 0; i < 4_000; i++) seen.add(split(Uint8Array.of(7), 2, 2, random)[0]![0]!);
    expect(seen.size).toBe(256);
  });
});

test('a low-order public key is rejected', () => {
  expect(isMaskingKey('A'.repeat(43))).toBe(false);
});
