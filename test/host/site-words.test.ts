import { expect, it } from 'vitest';
import { siteLines } from '../../src/report/site-text.ts';

const site = (island: string, before: number | null, after: number, accuracy: number | null = null) => ({
  island,
  before: before === null ? null : { loss: before, examples: 40, accuracy: accuracy === null ? null : 0.5 },
  last: { loss: after, examples: 1_040, accuracy },
});

it('names those first whom the model serves worst, and says where it has got worse', () => {
  expect(siteLines([site('north', 1, 0.2, 0.95), site('west', 0.5, 0.75, 0.6), site('late', null, 0.3, 0.9)])).toEqual([
    'west   50 % → 60 % right, loss 0.5000 → 0.7500 on 1,040 examples of its own: WORSE THAN BEFORE THE RUN',
    'late   – → 90 % right, loss – → 0.3000 on 1,040 examples of its own',
    'north  50 % → 95 % right, loss 1.0000 → 0.2000 on 1,040 examples of its own',
  ]);
});

it('has the loss alone where numbers are predicted, and the worst twenty of many', () => {
  const many = Array.from({ length: 25 }, (_, i) => site(`site-${i}`, 1, i / 100));
  const lines = siteLines(many);
  expect(lines[0]).toBe('site-24  loss 1.0000 → 0.2400 on 1,040 examples of its own');
  expect([lines.length, lines.at(-1)]).toEqual([21, 'and 5 sites that it serves better']);
});
