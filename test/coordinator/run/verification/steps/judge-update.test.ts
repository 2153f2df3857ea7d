import { describe, expect, it } from 'vitest';
import { isEncodingOf } from '../../../../../src/coordinator/run/verification/steps/judge-update.ts';
import type { Fragment } from '../../../../../src/exchange/outer/fragments/fragments.ts';
import { type CodecName, NUMBER_CODECS } from '../../../../../src/exchange/protocol/codec-names.ts';
import { contentHash } from '../../../../../src/exchange/protocol/hash.ts';
import { FragmentExchange } from '../../../../../src/island/core/fragment-exchange.ts';
import { commitUpdate } from '../../../../../src/island/features/verification/update-commitment.ts';
import { seededRandom } from '../../../../../src/util/random.ts';

const ELEMENTS = 96 * 64;
const LAYOUT: Fragment = {
  index: 0,
  elements: ELEMENTS,
  tensors: [{ name: 'w', shape: [96, 64], elements: ELEMENTS, role: 'other', rows: 96 }],
};
const CODECS: readonly CodecName[] = [...NUMBER_CODECS, 'top-1/64+int2', 'top-1/8+f32', 'low-rank-4+int4'];

const noise = (seed: number, scale: number): Float32Array => {
  const random = seededRandom(seed);
  return Float32Array.from({ length: ELEMENTS }, () => scale * (random.uniform() - 0.5));
};
const plus = (a: Float32Array, b: Float32Array): Float32Array => a.map((value, i) => value + b[i]!);

describe.each(CODECS.flatMap((upCodec) => [true, false].map((errorFeedback) => ({ upCodec, errorFeedback }))))(
  '$upCodec with errorFeedback: $errorFeedback',
  (outer) => {
    /** An island's second update, so that the codec has a state. It encodes `added` on top of its trained weights. */
    async function secondUpdate(added = new Float32Array(ELEMENTS)) {
      const base = noise(1, 1);
      // With staleness, f32 sends a change too.
      const exchange = new FragmentExchange([LAYOUT], { ...outer, maxStaleness: 1 }, [base]);
      exchange.contribute(0, plus(base, noise(2, 0.01)), 1);
      exchange.reset(0, base, 1);
      const trained = plus(base, noise(3, 0.01));
      const { payload } = exchange.contribute(0, plus(trained, added), 2);
      const { commitment, inputs } = await commitUpdate(trained, exchange.encodingOf(0), payload);
      const check = (claimed = commitment) =>
        isEncodingOf(claimed, inputs.subarray(0, ELEMENTS), inputs.subarray(ELEMENTS), LAYOUT, outer);
      return { commitment, check };
    }

    it('accepts the honest upload, and no other state of the codec', async () => {
      const { commitment, check } = await secondUpdate();
      expect(await check()).toBe(true);
      expect(await check({ ...commitment, after: await contentHash(new Uint8Array(4)) })).toBe(false);
    });

    it('rejects an upload with an added direction of a tenth of the update', async () => {
      expect(await (await secondUpdate(noise(4, 0.001))).check()).toBe(false);
    });
  },
);
