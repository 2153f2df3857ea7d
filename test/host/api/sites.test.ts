import { appendFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import type { Site } from '../../../src/api/schemas/islands.ts';
import type { RunRecord } from '../../../src/coordinator/core/events.ts';
import { apiOver, newRuns, WALL_S, writeRun } from './fixtures.ts';

const site = (island: string, loss: number, accuracy: number) => ({ island, loss, accuracy, examples: 10 });
const evaluation = (
  label: 'before' | 'after',
  sites: readonly ReturnType<typeof site>[],
): RunRecord & { readonly kind: 'evaluation' } => ({
  kind: 'evaluation',
  label,
  runStep: 600,
  loss: 1,
  tokens: 20,
  sites,
});

it("shows a site's model quality only to operators and its owner, worst first", async () => {
  const runs = newRuns();
  const folder = await writeRun(runs, 'sun', { stored: false, summary: false });
  for (const record of [
    evaluation('before', [site('attic', 2, 0.5)]),
    evaluation('after', [site('attic', 1, 0.9), site('cellar', 1.5, 0.6)]),
  ])
    appendFileSync(path.join(folder, 'metrics.jsonl'), `${JSON.stringify({ ...record, atS: WALL_S })}\n`);
  const { as } = apiOver(runs);
  const seenBy = async (ask: ReturnType<typeof as>): Promise<readonly Site[]> =>
    (await (await ask('/v1/runs/sun/sites')).json()) as readonly Site[];

  const attic = {
    island: 'attic',
    before: { loss: 2, examples: 10, accuracy: 0.5 },
    last: { loss: 1, examples: 10, accuracy: 0.9 },
  };
  const cellar = { island: 'cellar', before: null, last: { loss: 1.5, examples: 10, accuracy: 0.6 } };
  expect(await seenBy(as('operator'))).toEqual([cellar, attic]);
  expect(await seenBy(as('owner', { run: 'sun', island: 'attic' }))).toEqual([attic]);
  expect(await seenBy(as('viewer'))).toEqual([]);

  // No other route leaks it to viewers.
  const ask = as('viewer');
  for (const part of ['', '/islands', '/islands/attic', '/events', '/timeline'])
    expect(await (await ask(`/v1/runs/sun${part}`)).text(), part).not.toMatch(/"accuracy":0\.[69]|60 %|0\.6 /);
});
