import { expect, it } from 'vitest';
import { decodeAll } from '../../../src/exchange/outer/codecs/codec.ts';
import { codecFor } from '../../../src/exchange/outer/codecs/index.ts';
import { packWhole } from '../../../src/exchange/outer/encoded-fragment.ts';
import { Region } from '../../../src/exchange/relay/region.ts';
import { FIRST_UPDATE, FRAGMENT } from '../../coordinator/hosted.ts';
import { settingsFor } from '../../coordinator/world.ts';

const payloadOf = (values: readonly number[]) => packWhole(Float32Array.from(values)).payload;

// With 1-bit quantization, 3 and 1 both become 2, leaving residuals of 1 and −1.
it.each([
  [true, [1, -1, 1, -1, 1, -1]],
  [false, [0, 0, 0, 0, 0, 0]],
])('carries the quantization residual into the next sum only with error feedback: %s', async (errorFeedback, next) => {
  const region = new Region([FRAGMENT], settingsFor({ errorFeedback }).outer);
  const zeros = [0, 0, 0, 0, 0, 0];
  const sumOf = async (version: number, update: readonly number[], codec?: 'sign') => {
    region.renew(
      { kind: 'merged', fragment: 0, version, runStep: 0, form: 'parameters', codec: 'f32' },
      payloadOf(zeros),
    );
    region.keep('porto', { ...FIRST_UPDATE, form: 'update', signature: '' }, payloadOf(update), 'hash');
    const sum = await region.sum({
      fragment: 0,
      session: '0-0',
      codec,
      members: [{ island: 'porto', hash: 'hash', weight: 1 }],
    });
    return [...decodeAll(codecFor(sum!.codec, FRAGMENT), sum!.payload)].map((value) => value + 0);
  };
  expect(await sumOf(0, [3, 1, 3, 1, 3, 1], 'sign')).toEqual([2, 2, 2, 2, 2, 2]);
  expect(await sumOf(1, zeros)).toEqual(next);
  region.close();
});
