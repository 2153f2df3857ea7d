import { readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { ownTextReference } from './own-text-reference.ts';
import { trainingReference } from './training-reference.ts';

const file = path.resolve(import.meta.dirname, '../fixtures/training-reference.json');
type Reference = Awaited<ReturnType<typeof trainingReference>> & {
  readonly ownText: ReturnType<typeof ownTextReference>;
};
const written = JSON.parse(readFileSync(file, 'utf8')) as Reference;

/** After an intended change, run node scripts/generate/write-training-reference.ts and then the tests in python/. */
it('reproduces the reference losses for Python islands', async () => {
  const { runs } = await trainingReference();
  expect(runs.map(({ name }) => name)).toEqual(written.runs.map(({ name }) => name));
  for (const [i, { job, parameters, losses }] of runs.entries()) {
    const before = written.runs[i]!;
    expect(JSON.parse(JSON.stringify({ job, parameters }))).toEqual({ job: before.job, parameters: before.parameters });
    // Rounding differs between CPUs.
    expect(Math.max(...losses.map((loss, step) => Math.abs(loss - before.losses[step]!)))).toBeLessThan(1e-4);
  }
});

it('reproduces the reference token ids for Python islands', () => {
  expect(JSON.parse(JSON.stringify(ownTextReference()))).toEqual(written.ownText);
});
