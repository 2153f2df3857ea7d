import { describe, expect, it } from 'vitest';
import { Aggregation } from '../../../src/coordinator/aggregation/aggregation.ts';
import { decodeAll } from '../../../src/exchange/outer/codecs/codec.ts';
import { codecFor } from '../../../src/exchange/outer/codecs/index.ts';
import { packUpdate, packWhole } from '../../../src/exchange/outer/encoded-fragment.ts';
import type { Fragment } from '../../../src/exchange/outer/fragments/fragments.ts';
import { STRATEGIES, type Strategy } from '../../../src/exchange/outer/strategies.ts';

const fragment: Fragment = { index: 0, elements: 4, tensors: [{ name: 'w', elements: 4, role: 'other' }] };
const weights = ['a', 'b'].map((island) => ({ island, weight: 1 }));
const handIn = (aggregation: Aggregation, round: number): void => {
  for (const [i, island] of ['a', 'b'].entries()) {
    const parameters = Float32Array.from({ length: 4 }, (_, k) => Math.sin(round + i + k));
    const { encoded } = packUpdate(aggregation.codec(0), {
      parameters,
      base: new Float32Array(4),
      residual: new Float32Array(4),
      sign: -1,
      memory: new Float32Array(aggregation.codec(0).memoryElements),
    });
    aggregation.contribute(0, island, encoded);
  }
};

describe('aggregation', () => {
  const settings = { ...STRATEGIES.auto({ islands: 2, steps: 100, inner: 'adamw' }), rate: 1, momentum: 0 };
  const pack = (codec: 'int4' | 'int2' | 'int8', parameters: Float32Array) => {
    const nothing = { base: new Float32Array(4), residual: new Float32Array(4), memory: new Float32Array(0) };
    return packUpdate(codecFor(codec, fragment), { parameters, ...nothing, sign: 1 }).encoded;
  };

  it('sums updates in several codecs, and keeps a late one for the next merge', () => {
    const aggregation = new Aggregation([fragment], { ...settings, downCodec: 'f32' }, {});
    const arrived = (['int4', 'int2', 'int2'] as const).map((codec, i) => {
      const encoded = pack(codec, Float32Array.of(1, -1, 2, 3 + i));
      aggregation.contribute(0, ['a', 'b', 'late'][i]!, encoded);
      return decodeAll(codecFor(codec, fragment), encoded.payload);
    });
    const mean = arrived[0]!.map((x, i) => (x + arrived[1]![i]!) / 2);
    expect(aggregation.merge(0, weights, ['late', 'nobody']).delta).toEqual(mean);
    expect(aggregation.merge(0, [{ island: 'late', weight: 1 }]).delta).toEqual(arrived[2]);
  });

  it("copies a lone island's weights exactly in a run that hands over, also when the merge is replayed", () => {
    const outer = { ...settings, upCodec: 'f32', downCodec: 'f32', handOver: true } as const;
    const open = () =>
      new Aggregation([fragment], outer, { parameters: new Map([['w', Float32Array.of(1, 2, 3, 4)]]) });
    const [live, replayed] = [open(), open()];
    // The difference from the old weights would round these away.
    const own = Float32Array.of(1e-9, -1e-9, 3e-8, 4);
    live.contribute(0, 'a', packWhole(own));
    const { delta, isCopy, agreement } = live.merge(0, [{ island: 'a', weight: 7 }]);
    expect([isCopy, live.array('parameters', 0), agreement.length]).toEqual([true, own, expect.closeTo(Math.sqrt(14))]);
    replayed.followCopy(0, delta);
    expect(replayed.state()).toEqual(live.state());
  });

  it.each([true, false])('keeps the codec residual only with error feedback: %s', (errorFeedback) => {
    const aggregation = new Aggregation([fragment], { ...settings, downCodec: 'int2', errorFeedback }, {});
    handIn(aggregation, 1);
    aggregation.merge(0, weights);
    expect(aggregation.array('residual', 0).some((x) => x !== 0)).toBe(errorFeedback);
  });

  it('rejects unknown codecs, and fallback codecs under robust averaging', () => {
    const plain = new Aggregation([fragment], settings, {});
    expect(() => plain.contribute(0, 'a', pack('int8', new Float32Array(4)))).toThrow(
      /int8, but the run accepts only int4, int2/,
    );
    const compared = new Aggregation([fragment], { ...settings, averaging: 'median' }, {});
    expect(() => compared.contribute(0, 'a', pack('int2', new Float32Array(4)))).toThrow(
      /int2, but the run accepts only int4\./,
    );
  });

  it.each(Object.keys(STRATEGIES) as Strategy[])('resumes bit-identically from its saved state: %s', (strategy) => {
    const settings = { ...STRATEGIES[strategy]({ islands: 2, steps: 100, inner: 'adamw' }), tailAverage: 16 };
    const start = { parameters: new Map([['w', new Float32Array(4)]]) };
    const straight = new Aggregation([fragment], settings, start);
    let resumed = new Aggregation([fragment], settings, start);
    for (let round = 0; round < 4; round++) {
      for (const aggregation of [straight, resumed]) {
        handIn(aggregation, round);
        aggregation.merge(0, weights);
      }
      resumed = new Aggregation([fragment], settings, structuredClone(resumed.state()));
    }
    expect(resumed.state()).toEqual(straight.state());
    expect(
      straight
        .state()
        .parameters.get('w')!
        .some((x) => x !== 0),
    ).toBe(true);
  });

  it('tail-averages the merged models with weights n^γ, and can continue', () => {
    const settings = { ...STRATEGIES.fedavg({ islands: 2, steps: 100, inner: 'adamw' }), tailAverage: 1 };
    const aggregation = new Aggregation([fragment], settings, { parameters: new Map([['w', new Float32Array(4)]]) });
    const mean = new Float64Array(4);
    for (let round = 1; round <= 4; round++) {
      handIn(aggregation, round);
      aggregation.merge(0, weights);
      for (const [i, x] of aggregation.array('parameters', 0).entries()) mean[i]! += (round / 10) * x;
    }
    aggregation.settle();
    for (const [i, x] of aggregation.array('parameters', 0).entries()) expect(x).toBeCloseTo(mean[i]!, 6);
    expect(aggregation.version(0)).toBe(5);
    const settled = aggregation.array('parameters', 0).slice();
    aggregation.settle();
    expect(aggregation.array('parameters', 0)).toEqual(settled);
  });
});
