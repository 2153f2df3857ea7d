import { execFileSync } from 'node:child_process';
import path from 'node:path';
import { expect, it } from 'vitest';

it('reads a run file, table or class list of ten times the size with about ten times the work', () => {
  // Cached code has no counters.
  const env = { ...process.env, NODE_DISABLE_COMPILE_CACHE: '1' };
  const printed = execFileSync(process.execPath, [path.join(import.meta.dirname, 'count-work.ts')], { env });
  const work = Object.entries<readonly [number, number]>(JSON.parse(String(printed)));
  expect(work.filter(([, [usual]]) => usual > 1_000)).toHaveLength(11);
  // Longer numbers in the larger input add a little. A quadratic cost gives up to 100.
  expect(work.filter(([, [usual, large]]) => large > 13 * usual)).toEqual([]);
});
