import { describe, expect, it } from 'vitest';
import type { IslandView } from '../../src/api/schemas/islands.ts';
import type { RunLine } from '../../src/api/schemas/runs.ts';
import { shareTexts } from '../../web/src/data/share.ts';
import { describeIsland, describeRuns, pauseTexts, solarModeNote, trafficText } from '../../web/src/data/text.ts';

const island = (state: string, reason: string) =>
  describeIsland({ island: 'attic', standing: { state, reason }, share: 0.5, step: 1_200 } as IslandView);

it('describes the state of an island in one sentence', () => {
  expect(island('training', 'at-work')).toBe('attic is training.');
  expect(island('joining', 'new')).toBe('attic is joining.');
  expect(island('holding', 'waits-for-merge')).toBe('attic is waiting for the next merge.');
  expect(island('away', 'no-sun')).toBe('attic is paused: no sun.');
  expect(island('gone', 'left')).toBe('attic has left.');
  expect(island('gone', 'connection-lost')).toBe('attic has left: connection lost.');
});

describe('the list of runs', () => {
  const run = (name: string, state: string) =>
    ({ run: name, state, islands: { training: 1 }, runStep: 1_200, steps: 100_000, validationLoss: null }) as RunLine;

  it('distinguishes runs that are training from runs that are waiting for islands', () => {
    expect(describeRuns([run('a', 'measuring')])).toBe('a is validating.');
    const allPaused = { training: 0, away: 1, joining: 0, gone: 0 };
    expect(describeRuns([{ ...run('a', 'measuring'), islands: allPaused }])).toBe('a is paused.');
    expect(describeRuns([run('a', 'concluding')])).toBe('a is saving the model.');
    expect(describeRuns([run('a', 'gathering')])).toBe('a is waiting for islands.');
    expect(describeRuns([run('a', 'gathering'), run('b', 'gathering')])).toMatch(/none is training yet/);
    expect(describeRuns([run('a', 'training'), run('b', 'gathering')])).toMatch(/1 of them is training/);
    expect(describeRuns([run('a', 'training'), run('b', 'training')])).toBe('2 runs are active.');
  });

  it('formats steps with thousands separators', () => {
    expect(describeRuns([run('a', 'training')])).toBe('a is training on one island, at step 1,200 of 100,000.');
  });
});

it('offers to keep a run paused that is already shown as paused', () => {
  const button = (state: string, training: number) =>
    pauseTexts({ run: 'a', state, islands: { training } } as RunLine).name;
  expect([button('paused', 0), button('paused', 1), button('measuring', 0)]).toEqual(Array(3).fill('Keep paused'));
  expect([button('training', 1), button('measuring', 1), button('gathering', 0)]).toEqual(Array(3).fill('Pause'));
});

it('traffic is called less, equal or more than that of data-parallel training', () => {
  expect(trafficText(10, 1_000)).toMatch(/^100× less/);
  expect(trafficText(100, 110)).toMatch(/^About as much/);
  expect(trafficText(284, 58.6)).toMatch(/^5× more/);
});

it('gives the grid share of a solar mode, once a source is known', () => {
  const note = (pv: number, battery: number, grid: number) =>
    solarModeNote({ computeWh: { pv, battery, grid, unallocated: 50 } });
  expect(note(100, 50, 50)).toContain('it has supplied 25 % of');
  expect(note(0, 0, 0)).toMatch(/^This mode can draw on the grid[^%]*$/);
});

it('writes shares that sum to 100 %', () => {
  expect(shareTexts([1, 1, 1])).toEqual(['33.4 %', '33.3 %', '33.3 %']);
  expect(shareTexts([335, 335, 330, 0])).toEqual(['33.5 %', '33.5 %', '33.0 %', '0.0 %']);
});
