import { describe, expect, it } from 'vitest';
import { checkOuter } from '../../../src/coordinator/config/checks/outer-checks.ts';
import { parseRunFile, resolveJob } from '../../../src/coordinator/config/run-file.ts';

const job = (file: object) => resolveJob(parseRunFile(JSON.stringify({ data: 'a', ...file }), 'f'), 'f');
const checked = (file: object) => () => checkOuter(job(file));

describe('SCAFFOLD', () => {
  it('defaults to plain SGD with loose clipping', () => {
    const { inner } = job({ outer: { strategy: 'scaffold' } });
    expect(inner).toMatchObject({ optimizer: 'sgd', sgdMomentum: 0, clipNorm: 10 });
    expect(job({ outer: { strategy: 'scaffold' }, inner: { clipNorm: 2 } }).inner.clipNorm).toBe(2);
    expect(job({}).inner).toMatchObject({ optimizer: 'muon', sgdMomentum: 0.9, clipNorm: 1 });
  });

  it.each([
    [{ inner: { optimizer: 'adamw' } }, /inner\.optimizer is adamw/],
    [{ inner: { sgdMomentum: 0.5 } }, /sgd with a momentum of 0\.5/],
    [{ outer: { momentum: 0.9 } }, /learningRate 1 and momentum 0\.9 takes a different step/],
    [{ outer: { rate: 0.7 } }, /learningRate 0\.7/],
    [{ outer: { optimizer: 'adam' } }, /outer\.optimizer adam/],
    [{ outer: { averaging: 'median' } }, /averaging is median/],
    [{ outer: { upCodec: 'int8' } }, /rounding error of outer\.upCodec int8/],
    [{ outer: { downCodec: 'bf16' } }, /rounding error of outer\.downCodec bf16/],
    [{ outer: { fragments: 2 } }, /fragments is 2/],
    [{ outer: { pull: 'due' } }, /pull is due/],
    [{ outer: { stepsBySpeed: true } }, /stepsBySpeed is set/],
    [{ outer: { overlapSteps: 2 } }, /overlapSteps is 2/],
    [{ outer: { proximal: 0.1 } }, /proximal 0\.1/],
  ])('conflicts with %j', (file: { readonly outer?: object; readonly inner?: object }, message) => {
    expect(checked({ ...file, outer: { ...file.outer, strategy: 'scaffold' } })).toThrow(message);
  });

  it('works with secure aggregation and differential privacy', () => {
    const outer = { strategy: 'scaffold', secureAggregation: {}, differentialPrivacy: { epsilon: 8 } };
    expect(checked({ outer })).not.toThrow();
  });
});

describe('a personal head', () => {
  const file = { model: { architecture: 'mlp', personal: 'head' }, data: { table: 'a', target: 'y', private: true } };

  it('requires private data', () => {
    expect(checked(file)).not.toThrow();
    expect(checked({ ...file, data: { ...file.data, private: false } })).toThrow(/Set data\.private to true|same data/);
  });

  it('conflicts with a proximal term', () => {
    expect(checked({ ...file, outer: { strategy: 'fedprox' } })).toThrow(/pulls toward the global model/);
  });

  it('is not available for language models', () => {
    expect(() => job({ model: { personal: 'head' } })).toThrow(/personal is "head": does not apply to llama/);
  });
});
