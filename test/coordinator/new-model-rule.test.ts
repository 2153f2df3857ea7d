import { describe, expect, it } from 'vitest';
import { Aggregation } from '../../src/coordinator/aggregation/aggregation.ts';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import { ratesOf } from '../../src/coordinator/core/merge/merge-rates.ts';
import { sharedJob } from '../../src/coordinator/run/prepare/shared-job.ts';
import { pretrainingRates } from '../../src/exchange/outer/elastic.ts';
import { packWhole } from '../../src/exchange/outer/encoded-fragment.ts';
import type { Fragment } from '../../src/exchange/outer/fragments/fragments.ts';
import { settingsFor } from './world.ts';

/** `outer.gainExponent`. Expected rates are those of the table in docs/reference/defaults.md. */

const jobOf = (file: object) =>
  resolveJob(parseRunFile(JSON.stringify({ data: 'a', model: { tieEmbeddings: false }, ...file }), 'run.yaml'), 'run');

function ratesIn(file: { islands: number; [key: string]: unknown }, weights: readonly number[]) {
  const settings = settingsFor(jobOf(file).outer, { expectedIslands: file.islands, steps: 400 });
  const updates = weights.map((weight) => ({ weight }));
  const { rate, momentum, plainRate } = ratesOf(settings, updates)!;
  return [rate, momentum, plainRate].map((value) => value && Number(value.toFixed(2)));
}

describe.each([1, 2, 4, 100])('a new model that was planned for %i islands', (islands) => {
  it('takes the outer step of the islands in each merge', () => {
    expect(ratesIn({ islands }, [1, 1])).toEqual([0.76, 0.55, 1]);
    expect(ratesIn({ islands }, [1, 1, 1, 1, 0])).toEqual([0.95, 0.6, 1]);
    // (4 + 1 + 1)² / (16 + 1 + 1) = 2
    expect(ratesIn({ islands }, [4, 1, 1])).toEqual([0.76, 0.55, 1]);
  });

  it('gives a lone island the same step on all tensors', () => {
    expect(ratesIn({ islands }, [1])).toEqual([0.6, 0.5, undefined]);
  });

  it('makes up for the quarter that 2-bit updates lose', () => {
    const [rate, , plainRate] = ratesIn({ islands, model: {} }, [1, 1]);
    expect([rate, plainRate]).toEqual([expect.closeTo(0.76 / 0.75, 1), expect.closeTo(1 / 0.75, 1)]);
  });
});

it('has a gain that grows with the square root of the islands, without a step', () => {
  for (let islands = 1; islands <= 16; islands += 0.25) {
    const { rate, momentum } = pretrainingRates(islands, 0.5);
    expect(rate / (1 - momentum) / Math.sqrt(islands)).toBeCloseTo(1.2, 1);
  }
});

it('converges with any islands and exponent if each island reaches the optimum of a quadratic', () => {
  for (const exponent of [0, 0.5, 1])
    for (const islands of [1, 2, 5, 16, 10_000]) {
      const { rate, momentum } = pretrainingRates(islands, exponent);
      let [error, velocity] = [1, 0];
      for (let round = 0; round < 500; round++) {
        velocity = momentum * velocity + error;
        error -= rate * (error + momentum * velocity);
      }
      expect(Math.abs(error)).toBeLessThan(1e-3);
    }
});

it('merges the output matrix and the norms by their mean, and the other tensors with momentum', () => {
  const tensors = [
    { name: 'model.embed_tokens.weight', elements: 1, shape: [1, 1], role: 'embedding' },
    { name: 'model.layers.0.mlp.up_proj.weight', elements: 1, shape: [1, 1], role: 'other' },
    { name: 'model.norm.weight', elements: 1, shape: [1], role: 'other' },
    { name: 'lm_head.weight', elements: 1, shape: [1, 1], role: 'embedding' },
  ] as const;
  const fragment: Fragment = { index: 0, elements: 4, tensors };
  const outer = { ...jobOf({ islands: 2 }).outer, upCodec: 'f32', downCodec: 'f32' } as const;
  const aggregation = new Aggregation([fragment], outer, {});
  const weights = ['a', 'b'].map((island) => ({ island, weight: 1 }));
  const merge = (...moves: readonly number[]): readonly number[] => {
    const before = aggregation.array('parameters', 0).slice();
    for (const [i, { island }] of weights.entries())
      aggregation.contribute(0, island, packWhole(before.map((value) => value + moves[i]!)));
    aggregation.merge(0, weights, [], ratesOf(settingsFor(outer, { expectedIslands: 2 }), weights));
    return [...aggregation.array('parameters', 0).map((value, i) => value - before[i]!)];
  };
  // Nesterov's steps along a constant Δ are η(1 + μ)Δ, and then η(1 + μ + μ²)Δ.
  for (const gain of [0.76 * 1.55, 0.76 * (1.55 + 0.55 ** 2)])
    expect(merge(1, 3)).toEqual([2 * gain, 2 * gain, 2, 2].map((value) => expect.closeTo(value, 4)));
});

it('is not given to a stored run, a fine-tune or the islands', () => {
  const job = jobOf({ islands: 4 });
  const { gainExponent, targetRounds, ...earlier } = job.outer;
  expect([gainExponent, targetRounds]).toEqual([0.5, 256]);
  const stored = resolveJob(parseRunFile(JSON.stringify({ ...job, outer: earlier }), 'run.yaml'), 'run');
  expect(stored.outer).toEqual(earlier);
  expect(jobOf({ islands: 4, model: { base: 'org/model' } }).outer).not.toHaveProperty('gainExponent');
  const shared = sharedJob({ ...job, outer: { ...job.outer, warmStart: true, maxTrafficGB: 1 } });
  expect(shared).toEqual(sharedJob(stored));
});
