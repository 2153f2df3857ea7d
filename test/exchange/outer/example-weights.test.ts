import { expect, it } from 'vitest';
import { checkOuter } from '../../../src/coordinator/config/checks/outer-checks.ts';
import { parseRunFile, resolveJob } from '../../../src/coordinator/config/run-file.ts';
import { weightingText } from '../../../src/coordinator/report/weighting-text.ts';
import { boundedExamples, secureShare, wholeExamplesOf } from '../../../src/exchange/outer/example-weights.ts';
import { scalesOf, weightInMerge } from '../../../src/exchange/outer/merge.ts';
import { fixedPointOf, meanOf, toWords } from '../../../src/exchange/privacy/secure-sum/fixed-point.ts';

const jobOf = (outer: object, inner: object = {}, more: object = {}) => {
  const file = { data: { table: 'a.csv', target: 'y', private: true }, islands: 3, inner, outer, ...more };
  return resolveJob(parseRunFile(JSON.stringify(file), 'run.yaml'), 'run');
};

const EXAMPLES = [5000, 500, 50];
const UPDATES = [0.1, -0.4, 0.8];
/** Σ nₖ wₖ / Σ nₖ: McMahan et al., arXiv 1602.05629, algorithm 1. */
const FEDAVG = (5000 * 0.1 - 500 * 0.4 + 50 * 0.8) / 5550;

it("averages by FedAvg's formula", () => {
  const { outer } = jobOf({ strategy: 'fedavg' });
  const updates = boundedExamples(EXAMPLES)!.map((examples) => ({
    weight: weightInMerge(outer, { island: 'a', tokens: 640, steps: 20, examples }),
    length: 1,
  }));
  expect(scalesOf(updates, 10).reduce((sum, scale, k) => sum + scale * UPDATES[k]!, 0)).toBeCloseTo(FEDAVG, 12);
});

it('gives the same mean in a secure sum whose ratio allows it', () => {
  const fixed = fixedPointOf({ secureAggregation: { minSites: 3, range: 8 } }, 3);
  const whole = wholeExamplesOf(EXAMPLES, 100);
  const sum = EXAMPLES.map(
    (n, k) => toWords(Float32Array.of(UPDATES[k]!), secureShare(n, whole, 100), fixed).words,
  ).reduce((a, b) => a.map((word, i) => word + b[i]!));
  expect(meanOf(sum, fixed).mean[0]).toBeCloseTo(FEDAVG, 6);
});

it.each([1, 400, 5000, 1e12])('keeps secure weights within their ratio if the host names %d examples', (whole) => {
  const shares = EXAMPLES.map((n) => secureShare(n, whole, 8));
  expect(Math.max(...shares) / Math.min(...shares)).toBeLessThanOrEqual(8);
});

it('bounds a claim by the median, which also stands in for a missing count', () => {
  expect(boundedExamples([1e12, 100, undefined, 200])).toEqual([200_000, 100, 200, 200]);
  expect(boundedExamples([undefined])).toBeUndefined();
});

it.each([
  [{}, {}, /in proportion to their training examples/],
  [{ strategy: 'fedavg', secureAggregation: {} }, {}, /no site counts more than 8 times another/],
  [{ strategy: 'fedavg', weightByExamples: false }, {}, /count equally.*weightByExamples changes that/],
  [{ secureAggregation: {}, differentialPrivacy: { epsilon: 4, clip: 1 } }, {}, /equally, because site-level/],
  [{}, { differentialPrivacy: { epsilon: 4 } }, /outside the privacy budget/],
  [{ averaging: 'geometric-median' }, {}, /by overstating it/],
])('says how %j and %j weight sites', (outer, inner, text) => {
  expect(weightingText(jobOf(outer, inner))).toMatch(text);
});

const OWN_LOOP = { model: { architecture: 'external' }, data: undefined };

// The run file reference of 0.5.0 lists `outer.weighting` among the keys that turn the default off.
it.each<[string, object, object]>([
  ['the default strategy', {}, {}],
  ['FedAvg', { strategy: 'fedavg' }, {}],
  ['secure aggregation', { strategy: 'fedavg', secureAggregation: {} }, {}],
  ["the sites' own loops", { strategy: 'fedavg' }, OWN_LOOP],
])('asks for no example counts with outer.weighting tokens and %s', (_, outer, more) => {
  expect(jobOf(outer, {}, more).outer.weightByExamples).toBe(true);
  const job = jobOf({ ...outer, weighting: 'tokens' }, {}, more);
  expect(job.outer.weightByExamples).toBeUndefined();
  expect(weightingText(job)).toMatch(/^sites that train equally much count equally/);
});

it.each([
  [{ weighting: 'tokens' }, undefined],
  [{}, true],
])('keeps the weights of a stored run that began with %j', (outer, weightByExamples) => {
  const stored = JSON.stringify(jobOf(outer));
  const resumed = resolveJob(parseRunFile(stored, 'run.yaml'), 'run');
  expect([resumed.outer.weighting, resumed.outer.weightByExamples]).toEqual(['tokens', weightByExamples]);
});

it('refuses weights by examples under a privacy budget', () => {
  const job = jobOf({ weightByExamples: true }, { differentialPrivacy: { epsilon: 4 } });
  expect(() => checkOuter(job)).toThrow('which inner.differentialPrivacy does not cover');
});
