import { rmSync } from 'node:fs';
import { afterAll, expect, it } from 'vitest';
import { scratch } from '../../../e2e/command.ts';
import { CASES, expectAgreement, fixture, modelFolder, type Reference, scoreCase } from './lm-eval-cases.ts';

/** Expected values were recorded from lm-eval 0.4.13 by fixtures/tasks/make.py. */

const recorded = fixture<readonly Reference[]>('expected.json');
const parent = scratch();
afterAll(() => rmSync(parent, { recursive: true }));

for (const [i, each] of CASES.entries())
  it(`agrees with lm-eval item by item: ${JSON.stringify({ ...each, tokenizer: undefined })}`, async () => {
    expectAgreement(await scoreCase(each, modelFolder(each, parent)), recorded[i]!);
  });

it('is compared on both correct and wrong items of every metric', () => {
  const mixed = recorded.flatMap(({ metrics }) => metrics.filter(({ value }) => value > 0 && value < 1));
  expect(new Set(mixed.map(({ metric }) => metric))).toEqual(
    new Set(['acc', 'acc_norm', 'exact_match,strict', 'exact_match,last-number', 'exact_match,phrase']),
  );
});
