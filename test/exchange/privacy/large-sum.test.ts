import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { SEAL_BYTES } from '../../../src/exchange/privacy/secure-sum/keys.ts';
import { addMasks } from '../../../src/exchange/privacy/secure-sum/masks.ts';
import {
  isRingConnected,
  minContributorsInReach,
  partnersOf,
  reachOf,
  ringOf,
} from '../../../src/exchange/privacy/secure-sum/ring.ts';
import { MAX_WELCOME_BYTES } from '../../../src/exchange/protocol/messages.ts';
import { MAX_SEEDS, MAX_SUM_SITES, SEED_BYTES } from '../../../src/exchange/protocol/secure-sum.ts';
import { cases } from '../../soak.ts';
import { federation, maskedUpload, opened, random, unmasked } from './federation.ts';

/** log₂ of n choose k. */
const logFactorials = [0];
for (let i = 1; i <= MAX_SUM_SITES; i++) logFactorials.push(logFactorials[i - 1]! + Math.log2(i));
const logChoose = (n: number, k: number): number =>
  k < 0 || k > n ? Number.NEGATIVE_INFINITY : logFactorials[n]! - logFactorials[k]! - logFactorials[n - k]!;

/**
 * log₂ of the hypergeometric probability of `from` to `to` hits, in `drawn` draws from `all` items of which `marked`
 * are hits.
 */
function logChance(all: number, marked: number, drawn: number, from: number, to: number): number {
  let chance = 0;
  for (let hits = from; hits <= to; hits++)
    chance += 2 ** (logChoose(marked, hits) + logChoose(all - marked, drawn - hits) - logChoose(all, drawn));
  return Math.log2(chance);
}

describe('the ring of a large sum', () => {
  const sizes = fc.integer({ min: 129, max: 400 });
  it('gives each site `reach` neighbors on each side, symmetrically', async () => {
    await fc.assert(
      fc.property(sizes, (sites) => {
        const ring = ringOf(random(32), sites)!;
        const partners = Array.from({ length: sites }, (_, site) => partnersOf(site, sites, ring));
        for (const [site, own] of partners.entries()) {
          expect(new Set(own).size).toBe(2 * reachOf(sites) + 1);
          expect(own.every((other) => partners[other]!.includes(site))).toBe(true);
        }
      }),
      { numRuns: cases(5) },
    );
  });

  it('is not used up to 128 sites', () => {
    expect([3, 128].map((sites) => ringOf(random(32), sites))).toEqual([undefined, undefined]);
  });

  it('is disconnected if one site’s successors are all dropped', () => {
    const ring = ringOf(random(32), 1_000)!;
    const all = ring.order.map((_, site) => ({ site, round: 1 }));
    const victim = ring.standings[7]!;
    const isNear = (site: number): boolean => {
      const after = (ring.standings[site]! - victim + 1_000) % 1_000;
      return after > 0 && after <= ring.reach;
    };
    expect(isRingConnected(all, ring)).toBe(true);
    expect(
      isRingConnected(
        all.filter(({ site }) => site % 10 > 2),
        ring,
      ),
    ).toBe(true);
    expect(
      isRingConnected(
        all.filter(({ site }) => !isNear(site)),
        ring,
      ),
    ).toBe(false);
  });

  // docs/design/security.md quotes these figures.
  it.each([129, 256, 512, 1_000, 1_024, 2_000])(
    'with %i sites tolerates 10 %% colluding and 30 %% dropping out',
    (sites) => {
      const [colluding, there] = [Math.floor(sites / 10), Math.ceil(0.7 * sites)];
      const reach = reachOf(sites);
      const [fewest, threshold] = [minContributorsInReach(reach), Math.floor(reach / 2) + 1];
      // Two stretches without an honest contributor disconnect the ring. The bound covers any two positions, with a
      // margin for a host that retries.
      const cut = 2 * Math.log2(sites) - 1 + logChance(sites, colluding, 2 * reach, 2 * fewest, 2 * reach);
      expect(cut).toBeLessThan(-75);
      expect(logChance(sites, colluding, reach, threshold, reach)).toBeLessThan(-75);
      // Random dropouts make fewer than one sum in 8,000 fail.
      expect(Math.log2(sites) + logChance(sites - 1, there - 1, reach, 0, fewest - 1)).toBeLessThan(-13);
      expect(logChance(sites, there, reach, 0, threshold - 1)).toBeLessThan(-13);
    },
  );

  it('fits the message size limits', () => {
    expect(2 * reachOf(MAX_SUM_SITES) + 1).toBe(MAX_SEEDS);
    const sealed = 'x'.repeat(Math.ceil((4 * (SEED_BYTES * MAX_SEEDS + SEAL_BYTES)) / 3));
    const work = { version: 1e9, steps: 1e9, tokens: 1e12, hash: 'x'.repeat(64), signature: 'x'.repeat(86) };
    const contributor = JSON.stringify({ site: MAX_SUM_SITES, round: 1e9, sealed, work });
    const witness = JSON.stringify({ site: MAX_SUM_SITES, signature: 'x'.repeat(86) });
    expect(MAX_SUM_SITES * (contributor.length + witness.length)).toBeLessThan(MAX_WELCOME_BYTES);
  });
});

describe('a sum of 140 sites', () => {
  const { sites, context } = federation(140);
  const all = sites.map((site) => maskedUpload(site, context, site.numbers, site.weight));

  it('is the weighted mean of the contributors, despite dropouts', async () => {
    const order = fc.shuffledSubarray(
      sites.map((_, site) => site),
      { minLength: 98, maxLength: 140 },
    );
    await fc.assert(
      fc.property(order, (there) => {
        const contributions = all.filter(({ site }) => there.includes(site));
        const members = context.committee.filter((site) => there.includes(site));
        fc.pre(members.length >= context.threshold && isRingConnected(contributions, context.ring));
        const { mean, weight } = opened(context, contributions, sites, members.slice(0, context.threshold))!;
        const total = there.reduce((sum, site) => sum + sites[site]!.weight, 0);
        expect(weight).toBeCloseTo(total, 3);
        for (const [i, value] of mean.entries()) {
          const plain = there.reduce((sum, site) => sum + sites[site]!.weight * sites[site]!.numbers[i]!, 0) / total;
          expect(value).toBeCloseTo(plain, 4);
        }
      }),
      { numRuns: cases(2) },
    );
  });

  it('is unmasked despite some malicious committee members', () => {
    const lie = (member: number, answer: Uint8Array): Uint8Array =>
      member < 4 ? answer.map((byte) => byte ^ 1) : answer;
    const { committee, threshold } = context;
    expect(opened(context, all, sites, committee.slice(0, threshold + 20), lie)!.weight).toBeCloseTo(70.5, 3);
  });

  it('reveals no single update when sites drop out', () => {
    const contributions = all.filter(({ site }) => site % 10 > 2);
    const known = new Set(
      unmasked(context, contributions, sites, context.committee.slice(20, 53))!.map(({ seed }) => seed.join()),
    );
    for (const { words, masking } of all) {
      const hidden = masking.masks.filter(({ seed }) => !known.has(seed.join()));
      expect(hidden.length).toBeGreaterThan(0);
      const left = words.slice();
      addMasks(
        left,
        masking.masks
          .filter((mask) => !hidden.includes(mask))
          .map(({ seed, sign }) => ({ seed, sign: sign === 1 ? -1 : 1 })),
      );
      // Uniform words have a mean magnitude of 2³⁰; an unmasked update here is below 2²⁴.
      const magnitude = new Int32Array(left.buffer).reduce((sum, word) => sum + Math.abs(word), 0) / left.length;
      expect(magnitude).toBeGreaterThan(2 ** 28);
    }
  });
});
