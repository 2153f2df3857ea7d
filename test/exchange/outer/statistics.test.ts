import { describe, expect, it } from 'vitest';
import { Aggregation } from '../../../src/coordinator/aggregation/aggregation.ts';
import { codecFor } from '../../../src/exchange/outer/codecs/index.ts';
import { openFragment, packUpdate, packWhole } from '../../../src/exchange/outer/encoded-fragment.ts';
import {
  cutIntoFragments,
  fragmentsIn,
  manifestOf,
  type TensorLayout,
} from '../../../src/exchange/outer/fragments/fragments.ts';
import { withStatistics } from '../../../src/exchange/outer/fragments/statistics.ts';
import type { OuterSettings } from '../../../src/exchange/outer/settings.ts';
import { STRATEGIES } from '../../../src/exchange/outer/strategies.ts';
import type { EncodedFragment } from '../../../src/exchange/protocol/frame.ts';
import { manifestProblem } from '../../../src/exchange/protocol/manifest.ts';
import { Region } from '../../../src/exchange/relay/region.ts';

const tensor = (name: string, elements: number): TensorLayout => ({ name, elements, shape: [elements], role: 'other' });
const STATISTICS: readonly TensorLayout[] = [
  { ...tensor('norm.running_mean', 1), statistic: 'mean' },
  { ...tensor('norm.running_var', 1), statistic: 'variance' },
];
const [FRAGMENT] = withStatistics(cutIntoFragments([tensor('norm.weight', 3)], 1, 'balanced'), STATISTICS);
const INITIAL = Float32Array.of(1, 1, 1, 0, 1000);
const DILOCO = STRATEGIES.diloco({ islands: 2, steps: 100, inner: 'adamw' });

const begin = (settings: OuterSettings): Aggregation => {
  const aggregation = new Aggregation([FRAGMENT!], settings, {});
  aggregation.array('parameters', 0).set(INITIAL);
  return aggregation;
};

/** Encodes parameters as an island would. The last two values are the statistics. */
function updateOf({ upCodec }: OuterSettings, values: readonly number[], base = INITIAL): EncodedFragment {
  const parameters = Float32Array.from(values);
  if (upCodec === 'f32') return packWhole(parameters);
  const codec = codecFor(upCodec, FRAGMENT!);
  const [residual, memory] = [new Float32Array(5), new Float32Array(codec.memoryElements)];
  return packUpdate(codec, { parameters, base, residual, memory, sign: -1 }).encoded;
}

function merge(aggregation: Aggregation, updates: readonly EncodedFragment[], weights = updates.map(() => 1)) {
  for (const [i, update] of updates.entries()) aggregation.contribute(0, `island-${i}`, update);
  return aggregation.merge(
    0,
    weights.map((weight, i) => ({ island: `island-${i}`, weight })),
  );
}

describe('running statistics', () => {
  it.each<Partial<OuterSettings>>([
    {},
    { upCodec: 'int4', downCodec: 'int4' },
    { upCodec: 'sign', downCodec: 'int2', averaging: 'radial-directional' },
    { upCodec: 'top-1/2+int4', downCodec: 'low-rank-1+int4', optimizer: 'adam' },
  ])('are the weighted mean in every round, on the host, on islands and in a replay, with %o', (changes) => {
    const settings = { ...DILOCO, ...changes };
    const [aggregation, replay] = [begin(settings), begin(settings)];
    let held = INITIAL;
    for (let round = 0; round < 3; round++) {
      const updates = [updateOf(settings, [0, 1, 2, 8, 0.5], held), updateOf(settings, [0, 2, 2, -4, 2.5], held)];
      const { encoded, delta } = merge(aggregation, updates, [3, 1]);
      replay.follow(0, delta);
      held = openFragment(encoded, codecFor(encoded.codec, FRAGMENT!), held) as typeof INITIAL;
      // (3 · 8 − 4) / 4 and (3 · 0.5 + 2.5) / 4.
      expect([...held.subarray(3)]).toEqual([5, 1]);
      expect(aggregation.array('parameters', 0)).toEqual(held);
      expect(replay.array('parameters', 0)).toEqual(held);
    }
  });

  it('do not affect the parameters’ outer step or the update’s norm', () => {
    const aggregation = begin(DILOCO);
    expect(aggregation.contribute(0, 'island-0', updateOf(DILOCO, [0, 1, 1, 500, 1])).length).toBe(1);
    aggregation.merge(0, [{ island: 'island-0', weight: 1 }]);
    // Nesterov's first step: η (1 + μ) Δ.
    expect(aggregation.array('parameters', 0)[0]).toBeCloseTo(1 - 0.7 * 1.9, 6);
  });

  it('keep a variance positive after a steep drop or a stale update', () => {
    const settings = { ...DILOCO, upCodec: 'int4' } as const;
    const aggregation = begin(settings);
    merge(aggregation, [updateOf(settings, [1, 1, 1, 0, 1e-9])]);
    expect(aggregation.array('parameters', 0)[4]).toBeGreaterThan(0);
    // As a difference to the initial 1000, this would be −999.75.
    merge(aggregation, [updateOf(settings, [1, 1, 1, 0, 0.25])]);
    expect(aggregation.array('parameters', 0)[4]).toBe(0.25);
  });

  it('are protected by a robust rule, and rejected if not finite', () => {
    const settings = { ...DILOCO, averaging: 'median' };
    const aggregation = begin(settings);
    merge(
      aggregation,
      [2, 3, 1e6].map((mean) => updateOf(settings, [1, 1, 1, mean, 1000])),
    );
    expect(aggregation.array('parameters', 0)[3]).toBe(3);
    const payload = new Uint8Array(Float32Array.of(1, 1, 1, 0, Number.POSITIVE_INFINITY).buffer);
    const infinite = { form: 'parameters', codec: 'f32', payload } as const;
    expect(() => aggregation.contribute(0, 'island-0', infinite)).toThrow(/not finite/);
  });

  it('have the same mean through a relay', async () => {
    const settings = { ...DILOCO, upCodec: 'int4' } as const;
    const region = new Region([FRAGMENT!], settings);
    region.renew({ kind: 'global', fragment: 0, version: 0, runStep: 0 }, packWhole(INITIAL).payload);
    const members = [8, -4].map((mean, i) => {
      const { payload, ...content } = updateOf(settings, [0, 1, 2, mean, 2]);
      region.keep(`island-${i}`, { fragment: 0, ...content } as Parameters<Region['keep']>[1], payload, `${i}`);
      return { island: `island-${i}`, hash: `${i}`, weight: 3 - 2 * i };
    });
    const sum = await region.sum({ fragment: 0, members } as Parameters<Region['sum']>[0]);
    region.close();
    const aggregation = begin(settings);
    merge(aggregation, [sum!]);
    expect([...aggregation.array('parameters', 0).subarray(3)]).toEqual([5, 2]);
  });

  it('are appended to the fragment with their module’s parameters, also in the manifest', () => {
    const cut = cutIntoFragments([tensor('norm.weight', 3), tensor('stem.weight', 2)], 2, 'balanced');
    const fragments = withStatistics(cut, STATISTICS);
    expect(fragments.map(({ elements }) => elements)).toEqual([5, 2]);
    const manifest = manifestOf(fragments);
    expect([manifestProblem(manifest, 2), fragmentsIn(manifest)]).toEqual([undefined, fragments]);
    const late = { name: 'late', shape: [1], role: 'other' as const, fragment: 0, offset: 5 };
    expect(manifestProblem({ tensors: [...manifest.tensors, late] }, 2)).toBe(
      'late follows the statistics of fragment 0',
    );
  });
});
