import { describe, expect, it } from 'vitest';
import type { IslandView } from '../../src/report/api/islands.ts';
import type { RunLine } from '../../src/report/api/runs.ts';
import { sentenceOfIsland, sentenceOfRuns } from '../../web/src/data/words.ts';

const island = (state: string, reason: string) =>
  sentenceOfIsland({ island: 'attic', standing: { state, reason }, share: 0.5, step: 1_200 } as IslandView);

it('an island is told of in words that nobody has to look up', () => {
  expect(island('training', 'at-work')).toBe('attic is training, at step 1,200.');
  expect(island('joining', 'new')).toBe('attic is joining.');
  expect(island('holding', 'waits-for-merge')).toBe('attic waits for the next merge.');
  expect(island('away', 'no-sun')).toBe('attic rests: no sun.');
  expect(island('gone', 'left')).toBe('attic has left.');
  expect(island('gone', 'connection-lost')).toBe('attic has left: connection lost.');
});

describe('the list of runs', () => {
  const run = (name: string, state: string) =>
    ({ run: name, state, islands: { training: 1 }, runStep: 1_200, steps: 100_000, validationLoss: null }) as RunLine;

  it('does not call those under way that still wait for islands', () => {
    expect(sentenceOfRuns([run('a', 'gathering')])).toBe('a waits for islands.');
    expect(sentenceOfRuns([run('a', 'gathering'), run('b', 'gathering')])).toMatch(/none trains yet/);
    expect(sentenceOfRuns([run('a', 'training'), run('b', 'gathering')])).toMatch(/1 of them trains/);
    expect(sentenceOfRuns([run('a', 'training'), run('b', 'training')])).toBe('2 runs are under way.');
  });

  it('writes steps as the rest of the page does', () => {
    expect(sentenceOfRuns([run('a', 'training')])).toBe('a is training on one island, at step 1,200 of 100,000.');
  });
});
