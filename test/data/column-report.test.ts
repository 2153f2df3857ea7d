import { expect, it } from 'vitest';
import { reportColumns } from '../../src/data/tables/column-report.ts';
import { toExamples } from '../../src/data/tables/reader-v1.ts';

const layout = {
  features: [
    { name: 'crp', kind: 'number' as const },
    { name: 'smoker', kind: 'category' as const, values: ['no', 'yes'] },
  ],
  targets: [{ name: 'outcome', kind: 'category' as const, values: ['ill', 'well'] }],
};
/** Statistics of the run's own table: crp is 50 ± 30 mg/L. */
const scaling = { mean: [50, 0.5, 0.5], deviation: [30, 0.5, 0.5] };
const rowsWith = (unit: number) =>
  Array.from({ length: 20 }, (_, i) => ({ crp: unit * (20 + 3 * i), smoker: i % 2 ? 'yes' : 'no', outcome: 'ill' }));

it.each([
  ['the run’s unit', 1, false],
  ['a smaller unit', 0.1, true],
  ['a larger unit', 1000, true],
])('a column in %s (factor %s) is flagged as out of range: %s', (_, unit, isFar) => {
  const [crp] = reportColumns(rowsWith(unit), layout, scaling);
  expect(crp!.apart! > 5).toBe(isFar);
});

it('reports all problems at once: missing columns, missing values and unknown categories', () => {
  const rows = [
    { crp: '12', smoker: 'no' },
    { crp: '', smoker: 'sometimes' },
  ];
  const [crp, smoker, outcome] = reportColumns(rows, layout, scaling);
  expect([crp!.missing, smoker!.unknown, smoker!.examples]).toEqual([1, 1, ['sometimes']]);
  expect(outcome!.isThere).toBe(false);
});

it('reports a missing column as such, not as a missing value', () => {
  expect(() => toExamples([{ crp: 1, outcome: 'ill' }], layout, 'r.csv')).toThrow(
    /has no column smoker, which the run reads/,
  );
});
