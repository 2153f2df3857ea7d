import { expect, it } from 'vitest';
import { siteLines } from '../../../src/coordinator/report/site-text.ts';

const site = (island: string, before: number | null, after: number, accuracy: number | null = null) => ({
  island,
  before: before === null ? null : { loss: before, examples: 40, accuracy: accuracy === null ? null : 0.5 },
  last: { loss: after, examples: 1_040, accuracy },
});

it('lists sites worst first, and flags those that got worse', () => {
  expect(siteLines([site('north', 1, 0.2, 0.95), site('west', 0.5, 0.75, 0.6), site('late', null, 0.3, 0.9)])).toEqual([
    'west   50 % → 60 % accuracy, loss 0.5000 → 0.7500 on 1,040 local examples: WORSE THAN BEFORE THE RUN',
    'late   – → 90 % accuracy, loss – → 0.3000 on 1,040 local examples',
    'north  50 % → 95 % accuracy, loss 1.0000 → 0.2000 on 1,040 local examples',
  ]);
});

it('shows only the loss for regression, and at most twenty sites', () => {
  const many = Array.from({ length: 25 }, (_, i) => site(`site-${i}`, 1, i / 100));
  const lines = siteLines(many);
  expect(lines[0]).toBe('site-24  loss 1.0000 → 0.2400 on 1,040 local examples');
  expect([lines.length, lines.at(-1)]).toEqual([21, 'and 5 sites with better results']);
});
