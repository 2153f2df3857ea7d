import { readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { charts } from '../../scripts/generate/write-charts.ts';

it.each(Object.entries(charts()))('%s shows the figures of the current tables', (file, svg) => {
  expect(readFileSync(path.resolve(import.meta.dirname, '../..', file), 'utf8'), 'npm run generate').toBe(svg);
});
