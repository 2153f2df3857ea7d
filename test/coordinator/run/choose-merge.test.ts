import { expect, it } from 'vitest';
import { chooseMerge, type MergeFacts } from '../../../src/coordinator/run/lifecycle/choose-merge.ts';
import type { Validation } from '../../../src/coordinator/run/lifecycle/validated-bases.ts';
import type { BaseStorage } from '../../../src/ml/models/quantization.ts';

type Format = BaseStorage['format'];

const validation = (runStep: number, loss: number, ...formats: readonly Format[]): Validation => ({
  ...{ runStep, loss, tokens: 100 },
  bases: formats.map((format) => ({ format })),
});

/** @param onHost the losses that the host would measure; it fails for all others */
async function choose(
  validations: readonly Validation[],
  onHost: Partial<Record<Format | 'base', number>>,
  more: Partial<MergeFacts> = {},
) {
  const passes: string[] = [];
  const measure = async (what: Format | 'base', how = '') => {
    const loss = onHost[what];
    if (loss === undefined) return undefined;
    passes.push(how + what);
    return { loss, tokens: 100 };
  };
  const facts: MergeFacts = {
    ...{ before: validations[0], after: validations.at(-1), validations, outdated: undefined },
    ...{ unvalidatedBase: { format: 'none' }, mayDequantize: true, isRounded: false, isRequested: false },
    ...more,
  };
  const choice = await chooseMerge(facts, {
    merge: ({ format }) => measure(format),
    adapter: () => measure('none', 'beside '),
    saved: ({ format }) => measure(format, 'saved '),
    base: () => measure('base'),
  });
  return { ...choice, format: choice.base.format, passes };
}

const on = (...formats: readonly Format[]) => [validation(0, 3, ...formats), validation(10, 2, ...formats)];
const NO_DIFFERENCES = { before: undefined, after: undefined };

it('measures nothing if the base was not quantized, unless the merge is rounded', async () => {
  const host = { none: 2.1, base: 3 };
  expect(await choose(on('none'), host)).toMatchObject({ passes: [], merge: undefined, differences: NO_DIFFERENCES });
  expect(await choose(on('none'), host, { isRounded: true })).toMatchObject({
    passes: ['saved none'],
    after: { loss: 2.1 },
  });
  expect((await choose(on('none'), {}, { isRounded: true })).differences.after).toMatch(/rounded to 16 bits/);
});

it.each([
  [1.995, 'none'],
  [2.00001, 'none'],
  [2.015, 'none'],
  [2.03, 'rotated-int8'],
  [2.2, 'rotated-int8'],
])('a default int8 run costs one pass, and labels its initial loss (original merge: %d)', async (none, format) => {
  expect(await choose(on('rotated-int8'), { none, 'rotated-int8': 2, base: 2.99 })).toMatchObject({
    format,
    passes: ['none'],
    merge: { originalLoss: none, dequantizedLoss: 2 },
    differences: { before: 'on the int8 base', after: undefined },
  });
});

it('after NF4 training, measures the better merge and the unquantized base', async () => {
  expect(await choose(on('nf4'), { none: 2.2, nf4: 2.001, base: 2.8 })).toMatchObject({
    ...{ format: 'nf4', before: { loss: 2.8 }, after: { loss: 2.001 }, differences: NO_DIFFERENCES },
    merge: { into: 'dequantized', originalLoss: 2.2, dequantizedLoss: 2.001 },
  });
  expect(await choose(on('nf4'), { none: 1.9, nf4: 2, base: 2.8 })).toMatchObject({
    format: 'none',
    passes: ['none', 'base'],
  });
});

it.each([
  [2.2, 'nf4', ['beside none', 'saved nf4', 'base']],
  [1.9, 'none', ['beside none', 'saved none', 'base']],
])(
  'a large model is merged once, and its saved files give the loss (original base: %d)',
  async (none, format, passes) => {
    expect(await choose(on('nf4'), { none, nf4: 2.001, base: 2.8 }, { isRounded: true })).toMatchObject({
      ...{ format, passes },
      after: { loss: Math.min(none, 2.001) },
    });
  },
);

it('a gain that is a large share of a tiny loss does not replace the original base', async () => {
  const validations = [validation(0, 3, 'rotated-int8'), validation(10, 0.0001, 'rotated-int8')];
  expect(await choose(validations, { none: 0.0003 })).toMatchObject({ format: 'none', after: { loss: 0.0003 } });
});

it('a host that cannot measure keeps an NF4 base, and says that the loss of an int8 base is not the saved one', async () => {
  expect(await choose(on('rotated-int8'), {})).toMatchObject({
    format: 'none',
    differences: { after: 'on the int8 base' },
  });
  expect(await choose(on('nf4'), {})).toMatchObject({
    format: 'nf4',
    merge: { originalLoss: null, dequantizedLoss: 2 },
    differences: { before: 'on the NF4 base', after: undefined },
  });
});

it('keeps the original base, and says so, if only the last island was quantized', async () => {
  const validations = [...on('none'), validation(20, 1.9, 'none'), validation(30, 1.95, 'nf4')];
  expect(await choose(validations, {})).toMatchObject({ format: 'none', differences: { after: 'on the NF4 base' } });
});

it('measures each format of a mixed fleet, or labels the mean', async () => {
  const mixed = on('none', 'int8', 'nf4');
  expect(await choose(mixed, { none: 2.05, int8: 2.01, nf4: 2.1, base: 2.9 })).toMatchObject({
    format: 'int8',
    after: { loss: 2.01 },
  });
  expect(await choose(mixed, {})).toMatchObject({
    format: 'none',
    differences: { after: 'by islands with unquantized and int8 and NF4 bases' },
  });
});

it('does not take the loss of an earlier release, or of earlier weights, for that of the saved model', async () => {
  expect((await choose(on(), {})).differences.after).toMatch(/may have quantized/);
  const outdated = 'before weight averaging';
  expect((await choose(on('none'), {}, { outdated })).differences.after).toBe(outdated);
  expect((await choose(on('none'), { none: 1.9 }, { outdated })).after?.loss).toBe(1.9);
});

it('without validation, uses the given base and reports no loss', async () => {
  expect(await choose([], {}, { unvalidatedBase: { format: 'nf4' } })).toMatchObject({
    merge: { quantization: 'nf4', into: 'dequantized', originalLoss: null, dequantizedLoss: null },
    differences: NO_DIFFERENCES,
  });
});
