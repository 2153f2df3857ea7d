import { describe, expect, it } from 'vitest';
import { nextClip } from '../../../src/exchange/privacy/differential/adaptive-clip.ts';
import { fixedPointOf } from '../../../src/exchange/privacy/secure-sum/fixed-point.ts';
import { openWithinClip, packMasked } from '../../../src/exchange/privacy/secure-sum/masked.ts';

const SITES = 60;
const rule = {
  secureAggregation: { minSites: 50, range: 8 },
  differentialPrivacy: { clip: 1, noise: 0.5, adaptiveClip: true as const },
};

/** A secure sum of parallel updates with these norms. */
function sumOf(norms: readonly number[], clipScale: number, seed: number) {
  const payloads = norms.map((norm, site) => {
    const hiding = {
      masks: [],
      rule,
      sites: SITES,
      weight: 1,
      clipScale,
      seed: new Uint8Array(32).fill(site).fill(seed, 1, 2),
    };
    const { payload } = packMasked(Float32Array.of(norm, 0, 0, 0), hiding).encoded;
    return () => payload;
  });
  return openWithinClip(payloads, 4, [], fixedPointOf(rule, SITES));
}

describe('adaptive clipping', () => {
  it.each([0.01, 100])('converges to the median update norm, %d', (median) => {
    // Norms from a quarter of the median to four times it.
    const norms = Array.from({ length: SITES }, (_, i) => median * 4 ** ((2 * i) / (SITES - 1) - 1));
    let scale = 1;
    const found: number[] = [];
    for (let round = 0; round < 90; round++) {
      scale = nextClip(scale, sumOf(norms, scale, round).within);
      if (round >= 60) found.push(scale);
    }
    const usual = found.reduce((a, b) => a + b, 0) / found.length;
    expect(usual / median).toBeGreaterThan(0.7);
    expect(usual / median).toBeLessThan(1.4);
  });

  it('gives the mean update after rescaling by the clipping norm', () => {
    const { mean } = sumOf(Array<number>(SITES).fill(40), 64, 7);
    // The sum of 50 sites has noise of half the clipping norm; the mean divides it by 60.
    expect(Math.abs(64 * mean[0]! - 40)).toBeLessThan(5 * ((0.55 * 64) / SITES));
  });

  it('estimates the unclipped fraction when it is 1 and 0', () => {
    expect(sumOf(Array<number>(SITES).fill(0.5), 1, 3).within).toBeGreaterThan(0.85);
    expect(sumOf(Array<number>(SITES).fill(2), 1, 4).within).toBeLessThan(0.15);
  });
});
