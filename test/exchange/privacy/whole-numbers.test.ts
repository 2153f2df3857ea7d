import { describe, expect, it } from 'vitest';
import { Aggregation } from '../../../src/coordinator/aggregation/aggregation.ts';
import { parseRunFile, resolveJob } from '../../../src/coordinator/config/run-file.ts';
import { prepareQuestion } from '../../../src/coordinator/run/prepare/prepare-question.ts';
import type { SumRule } from '../../../src/exchange/privacy/secure-sum/fixed-point.ts';
import type { Mask } from '../../../src/exchange/privacy/secure-sum/masks.ts';
import { fromPairs, openWhole, packWhole, toPairs } from '../../../src/exchange/privacy/secure-sum/whole-numbers.ts';
import type { AnalyticsJob } from '../../../src/exchange/protocol/run-file/job.ts';
import { FragmentExchange } from '../../../src/island/core/fragment-exchange.ts';
import { random } from './federation.ts';

const masked = (numbers: readonly number[], masks: readonly Mask[] = []) =>
  packWhole(toPairs(Float64Array.from(numbers)), masks);

describe('integers in a secure sum', () => {
  it('are summed exactly, with either sign, when the masks cancel', () => {
    const seed = random(32);
    const sites = [
      masked([2 ** 48 - 1, -1, 16_777_217], [{ seed, sign: 1 }]),
      masked([1, -(2 ** 40) - 1, 16_777_217], [{ seed, sign: -1 }]),
      masked([0, 5, 1]),
    ];
    const sum = openWhole(
      sites.map(
        ({ encoded }) =>
          () =>
            encoded.payload,
      ),
      6,
      [],
    );
    expect([...fromPairs(sum)]).toEqual([2 ** 48, -(2 ** 40) + 3, 33_554_435]);
    expect(sites.map(({ clipped }) => clipped)).toEqual([0, 0, 0]);
  });

  it('are clamped and counted, so that the sum never overflows', () => {
    const huge = Array.from({ length: 128 }, () => masked([1e30, -1e30, Number.NaN]));
    const sum = openWhole(
      huge.map(
        ({ encoded }) =>
          () =>
            encoded.payload,
      ),
      6,
      [],
    );
    expect([...fromPairs(sum)]).toEqual([2 ** 62, -(2 ** 62), 0]);
    expect(huge[0]!.clipped).toBe(3);
  });

  it('pass through a merge exactly', () => {
    const file = 'question: { columns: { x: { categories: [a, b, c] } } }';
    const prepared = prepareQuestion(resolveJob(parseRunFile(file, 'f'), 'f') as AnalyticsJob, '/');
    const { outer } = prepared.job;
    const aggregation = new Aggregation(prepared.fragments, outer, {});
    const tables = [
      [1, 1_000_003, 0, 7, 2, 0],
      [1, 20_000_001, 5, 0, 0, 0],
      [1, 4, 0, 1, 0, 99],
    ];
    for (const [i, numbers] of tables.entries()) {
      // The initial parameters from the coordinator are nonzero, and must not matter.
      const exchange = new FragmentExchange(prepared.fragments, outer, [new Float32Array(12).fill(0.3)]);
      const hiding = { masks: [], rule: outer as SumRule, sites: 3, weight: 1, seed: new Uint8Array(32) };
      const { encoded } = exchange.contributeMasked(0, toPairs(Float64Array.from(numbers)), hiding);
      aggregation.contributeMasked(0, '0-1', `site-${i}`, encoded.payload);
    }
    aggregation.mergeSum(0, { islands: ['site-0', 'site-1', 'site-2'], masks: [], sites: 3 });
    expect([...fromPairs(aggregation.array('parameters', 0))]).toEqual([3, 21_000_008, 5, 8, 2, 99]);
  });
});
