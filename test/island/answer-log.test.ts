import { mkdtempSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it } from 'vitest';
import { addAnswered, describeAnswered, requireEpsilon } from '../../deprecated/answer-log.ts';
import { type Answered, answeredIn, readAnswered } from '../../src/island/node/federation/answer-log.ts';

const answer = (epsilon: number | null): Answered => ({ atS: 1_800_000_000, run: 'ages-1', columns: ['age'], epsilon });

it('a site logs its answers and stays within its privacy budget', () => {
  const file = answeredIn(path.join(mkdtempSync(path.join(tmpdir(), 'heliotrope-')), 'site'));
  expect(readAnswered(file)).toEqual([]);
  for (const epsilon of [0.5, null, 1]) addAnswered(file, answer(epsilon));
  const answered = readAnswered(file);
  expect(answered).toEqual([answer(0.5), answer(null), answer(1)]);
  expect(describeAnswered(answered)).toMatch(
    /answered by this site: 3, the last on 2027-01-15; total ε 1.50, and 1 without noise/,
  );
  expect(() => requireEpsilon(answered, 1, 2.5)).not.toThrow();
  expect(() => requireEpsilon(answered, 1.01, 2.5)).toThrow(
    /costs ε 1.01 per row, .* remaining privacy budget is 1.00/,
  );
  expect(() => requireEpsilon(answered, null, 100)).toThrow(/answers only with differential privacy/);
  expect(() => requireEpsilon(answered, null, undefined)).not.toThrow();
});

it('a site with a corrupt answer log refuses to answer', () => {
  const file = answeredIn(mkdtempSync(path.join(tmpdir(), 'heliotrope-')));
  writeFileSync(file, '{"atS":1800');
  expect(() => readAnswered(file)).toThrow(/HELIO-3001|cannot be read/);
});
