import { describe, expect, it } from 'vitest';
import type { OuterSettings } from '../../../src/exchange/outer/settings.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { settingsFor, World } from '../world.ts';

const PAUSED = 'island-1';
const STEP_MS = 100;

/** A world whose first island's uploads are recorded: by fragment and round, its total steps at the time. */
function watched(
  outer: Partial<OuterSettings>,
  islands: number,
  steps: number,
  seed: number,
  stepMs = (_: string) => STEP_MS,
) {
  const settings = settingsFor({ innerSteps: 6, ...outer }, { expectedIslands: islands, steps });
  const world = new World({ settings, islands, random: seededRandom(seed), stepMs });
  const uploads = new Map<string, number>();
  world.watch = (island, effect) => {
    if (island.name === PAUSED && effect.kind === 'contribute')
      uploads.set(`${effect.content.fragment} ${effect.content.round}`, island.steps - (effect.stepsSinceRead ?? 0));
  };
  /** By fragment, the steps that the island took before its last merged upload and that no merge includes. */
  const lostSteps = (): number[] =>
    world.state.fragments.map((_, fragment) => {
      const merged = world.merges
        .flatMap((merge) => (merge.fragment === fragment ? merge.contributions : []))
        .filter(({ island }) => island === PAUSED);
      return uploads.get(`${fragment} ${merged.at(-1)!.round}`)! - merged.reduce((sum, each) => sum + each.steps, 0);
    });
  return { world, lostSteps };
}

describe.each<[string, number, Partial<OuterSettings>]>([
  ['one island', 1, { quorum: 1 }],
  ['two islands', 2, {}],
  ['two fragments', 2, { fragments: 2 }],
  ['exact overlap', 2, { fragments: 2, overlapSteps: 2, exactOverlap: true, localShare: 0.5 }],
  ['asynchronous merges', 2, { quorum: 1, pull: 'due', maxStaleness: 8 }],
])('a pause at any phase of a round loses no step: %s', (_, islands, outer) => {
  // A round with its exchange takes about 1.2 s. After 5 s, a paused island disconnects.
  it.each([10, 150, 900, 5_600])('for %i ms', (pauseMs) => {
    for (let atMs = 1_500; atMs < 2_700; atMs += 100) {
      const { world, lostSteps } = watched(outer, islands, 600, atMs);
      world.run(atMs).rest(PAUSED, pauseMs);
      world.run(atMs + pauseMs + 300);
      const [stepsBefore, mergesBefore] = [world.islands[0]!.steps, world.merges.length];
      world.run(world.nowMs + 3_500);
      expect(world.islands[0]!.steps, `resumed after ${atMs} ms`).toBeGreaterThan(stepsBefore);
      expect(world.merges.length).toBeGreaterThan(mergesBefore);
      expect(lostSteps(), `paused at ${atMs} ms`).toEqual(world.state.fragments.map(() => 0));
    }
  });
});

it('a paused island stays connected for a merge that is more than ten minutes away', () => {
  const { world } = watched({}, 2, 12, 1, (name) => (name === PAUSED ? 1_000 : 110_000));
  world.run(3_500).rest(PAUSED, 3_600_000);
  world.run(680_000);
  const steps = world.merges[0]!.contributions.map(({ island, steps }) => [island, steps]);
  expect(world.islands[0]!.steps).toBeGreaterThan(0);
  expect(steps).toContainEqual([PAUSED, world.islands[0]!.steps]);
  expect(world.islands[0]!.asleep).toBe(true);
});
