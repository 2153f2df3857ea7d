import { describe, expect, it } from 'vitest';
import { islandStatusOf } from '../../../src/coordinator/api/island-status.ts';
import type { RunRecord } from '../../../src/coordinator/core/events.ts';
import { islandOf } from '../../../src/coordinator/core/membership/roster.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { settingsFor, World, type WorldOptions } from '../world.ts';

const world = (change: Partial<WorldOptions> = {}): World =>
  new World({ settings: settingsFor(), islands: 3, random: seededRandom(1), stepMs: () => 100, ...change });
const mergesOf = (w: World) => w.records.filter((r): r is RunRecord & { kind: 'merge' } => r.kind === 'merge');

/** Runs until the island has taken `steps` steps, and then pauses it by its owner's policy for `forMs`. */
function restAt(w: World, name: string, steps: number, forMs: number): void {
  const island = w.islands.find((i) => i.name === name)!;
  while (island.steps < steps) w.run(w.nowMs + 10);
  w.rest(name, forMs);
}

describe('an island that its owner’s policy pauses in mid-round', () => {
  it('uploads its partial work, and is not awaited', () => {
    const w = world();
    restAt(w, 'island-2', 3, 1_000_000);
    w.run();
    expect(w.end?.status).toBe('finished');
    const [first, second] = mergesOf(w);
    const stepsOf = (merge: typeof first) => Object.fromEntries(merge!.contributions.map((c) => [c.island, c.steps]));
    // The pause may arrive during a step.
    expect(stepsOf(first)).toEqual({ 'island-1': 10, 'island-2': expect.toBeOneOf([3, 4]), 'island-3': 10 });
    expect(stepsOf(second)).toEqual({ 'island-1': 10, 'island-3': 10 });
    // Ten steps take a second, so no merge waited for the away island.
    expect(w.nowMs).toBeLessThan(15_000);
  });

  it('shows its own status, keeps its shard, and may disconnect', () => {
    const w = world();
    restAt(w, 'island-2', 3, 20_000);
    w.run(w.nowMs + 8_000);
    const island = islandOf(w.state.islands, 'island-2')!;
    expect([island.status, island.rest?.connected]).toEqual(['away', false]);
    expect(islandStatusOf(w.options.settings, w.state, island)).toMatchObject({
      state: 'away',
      reason: 'policy',
      fix: null,
    });
    const { shard } = island;
    w.options = { ...w.options, settings: { ...w.options.settings, steps: 500 } };
    w.run(40_000);
    expect(islandOf(w.state.islands, 'island-2')).toMatchObject({ status: 'training', shard });
  });

  it('contributes again after it returns', () => {
    const w = world({ settings: settingsFor({}, { steps: 200 }) });
    restAt(w, 'island-2', 3, 5_000);
    w.run();
    const last = mergesOf(w).at(-1)!;
    expect(last.contributions.map((c) => c.island)).toEqual(['island-1', 'island-2', 'island-3']);
  });
});

/** Runs in which every island pauses for 10 to 500 ms every few seconds, which is shorter than a merge. */
function restless(islands: number, runs: number): { readonly trained: number; readonly lost: number } {
  let [trained, merged] = [0, 0];
  for (let seed = 0; seed < runs; seed++) {
    const random = seededRandom(seed);
    const settings = settingsFor({}, { steps: 100, expectedIslands: islands });
    const w = world({ settings, islands, random, stepMs: () => 80 + random.integer(80) });
    while (w.end === undefined) {
      w.run(w.nowMs + 10);
      for (const { name, restsUntilMs, state } of w.islands)
        if (restsUntilMs === 0 && state.training && random.uniform() < 0.005) w.rest(name, 10 + random.integer(490));
    }
    trained += w.islands.reduce((sum, { steps }) => sum + steps, 0);
    merged += w.mergedSteps;
  }
  return { trained, lost: trained - merged };
}

describe('an island whose pause is shorter than a merge', () => {
  it('loses no steps', () => {
    expect(restless(1, 20)).toEqual({ trained: 2_000, lost: 0 });
  });

  it('loses under 0.5 % of its steps when other islands trigger merges', () => {
    const { trained, lost } = restless(3, 10);
    expect(lost / trained).toBeLessThan(0.005);
  });
});

describe('a run whose islands are all away', () => {
  it('merges their work, waits without failing, and resumes when the first returns', () => {
    const w = world();
    for (const [name, hours] of [
      ['island-1', 9],
      ['island-2', 9],
      ['island-3', 6],
    ] as const)
      restAt(w, name, 3, hours * 3_600_000);
    w.run(5.9 * 3_600_000);
    expect([w.state.phase, w.end]).toEqual(['paused', undefined]);
    const merged = mergesOf(w)
      .flatMap((m) => m.contributions)
      .reduce((sum, c) => sum + c.steps, 0);
    expect(merged).toBe(w.islands.reduce((sum, i) => sum + i.steps, 0));
    w.run(7 * 3_600_000);
    expect(w.end?.status).toBe('finished');
  });

  it('fails when none has returned a day after its announced time', () => {
    const w = world({ islands: 1, settings: settingsFor({}, { expectedIslands: 1 }) });
    restAt(w, 'island-1', 3, 3_600_000);
    w.run(w.nowMs + 8_000);
    // The machine never returns.
    w.islands[0]!.nextMs = Number.POSITIVE_INFINITY;
    w.run(24 * 3_600_000);
    expect(w.end).toBeUndefined();
    w.run(26 * 3_600_000);
    expect(w.end?.status).toBe('failed');
  });
});

it('an island that is away before the run starts is not awaited, and trains later', () => {
  const w = world({ settings: settingsFor({}, { steps: 300 }) });
  w.run(150);
  w.rest('island-3', 6_000);
  w.run(4_000);
  expect(w.state.phase).toBe('training');
  expect(islandOf(w.state.islands, 'island-3')?.status).toBe('away');
  w.run();
  expect(
    mergesOf(w)
      .at(-1)!
      .contributions.map((c) => c.island),
  ).toContain('island-3');
});

it('a restarted coordinator remembers away islands, and does not wait for them', () => {
  const w = world({ settings: settingsFor({}, { steps: 100 }) });
  restAt(w, 'island-2', 3, 60_000);
  w.run(w.nowMs + 2_000);
  w.kill();
  w.run(w.nowMs + 8_000);
  expect(w.kills).toBe(1);
  expect(islandOf(w.state.islands, 'island-2')?.status).toBe('away');
  w.run();
  expect(w.end?.status).toBe('finished');
});
