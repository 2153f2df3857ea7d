import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import type { Rule } from '../../src/outer/averaging/rule.ts';
import { scratch } from '../e2e/command.ts';

const ROOT = path.resolve(import.meta.dirname, '../..');

it('the rule that docs/research.md shows works as it says', async () => {
  const [, code] = /```ts\n([\s\S]*?)```/.exec(readFileSync(path.join(ROOT, 'docs/research.md'), 'utf8'))!;
  const file = path.join(scratch(), 'even.ts');
  writeFileSync(file, code!.replaceAll("from './", `from '${ROOT}/src/outer/averaging/`));
  const { evenMean } = (await import(file)) as { readonly evenMean: Rule };
  const into = new Float32Array(2);
  evenMean(into, {
    fragment: { index: 0, elements: 2, tensors: [{ name: 'w', elements: 2, role: 'other' }] },
    deltas: [new Float32Array([3, 0]), new Float32Array([0, 1])],
    shares: [0.5, 0.5],
    faulty: 0,
    momentumDecay: 0,
    momentum: new Float32Array(2),
  });
  // Both count for the mean length, 2.
  expect([...into]).toEqual([1, 1]);
});
