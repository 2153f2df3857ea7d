import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { simulateWorld } from '../../../src/api/simulate/simulation.ts';
import { parseWorld, type WorldFile } from '../../../src/api/simulate/world-file.ts';
import { createReplayFolder, describe as describeWorld } from '../../../src/api/simulate.ts';
import { openEndedRun } from '../../../src/coordinator/run/views/ended-run.ts';
import { placesOf, replayOf } from '../../../src/coordinator/run/views/islands.ts';
import { withHomes } from '../../../src/coordinator/run/views/with-homes.ts';
import { totalOf } from '../../../src/energy/accounting/index.ts';
import { placesAt } from '../../../web/src/data/replay.ts';

const WORLD = `
from: 2026-06-20T00:00Z
run: { parameters: 1000000, steps: 600, tokensPerStep: 100000, outer: { innerSteps: 20 } }
islands:
  - &home
    name: spain
    tokensPerS: 2000
    home: &site
      location: { latitudeDeg: 40, longitudeDeg: -4, timeZone: Europe/Madrid }
      solar: { arrays: [{ peakW: 6000, tiltDeg: 30, azimuthDeg: 180 }] }
      cloudiness: 0
      household: { averageW: 200 }
      grid: { intensity: { kind: constant, gPerKWh: 200 } }
      machine: { idleW: 20, trainW: 300 }
      policy: { mode: sun }
  - <<: *home
    name: australia
    home:
      <<: *site
      location: { latitudeDeg: -34, longitudeDeg: 138 }
      solar: { arrays: [{ peakW: 6000, tiltDeg: 30, azimuthDeg: 0 }] }
`;

const folder = (): string => {
  const made = mkdtempSync(path.join(tmpdir(), 'heliotrope-world-'));
  onTestFinished(() => rmSync(made, { recursive: true, force: true }));
  return path.join(made, 'shown');
};

it('a simulated world is shown like a run, on its own clock, with islands training in local daytime', async () => {
  const world = parseWorld(WORLD, 'two.yaml') as WorldFile;
  const out = folder();
  const shown = createReplayFolder(out, world, 'two.yaml');
  const outcome = simulateWorld(describeWorld(world, 'two.yaml'), { witness: shown });
  shown.conclude(outcome);
  const run = withHomes(await openEndedRun(out));
  onTestFinished(() => run.close());
  const startS = Date.parse('2026-06-20T00:00Z') / 1_000;
  expect(run.now()).toMatchObject({ state: outcome.status, startedAtS: startS, merges: outcome.merges });
  expect(run.now().endedAtS).toBeCloseTo(startS + outcome.endedMs / 1_000, 2);
  const wh = outcome.islands.reduce((sum, { energy }) => sum + totalOf(energy!.computeWh), 0);
  expect(run.now().energy!.totalWh).toBeCloseTo(wh, 3);
  const [places, replay] = [placesOf(run), await replayOf(run)];
  const at = (hour: number) => placesAt(places, replay, startS + 3_600 * hour);
  const trains = (hour: number) => at(hour).island.filter((_, i) => at(hour).status[i] === 'training');
  expect(trains(3)).toEqual(['australia']);
  expect(trains(12)).toEqual(['spain']);
  // Each island skips the steps of its night, and so does the baseline.
  const meanSteps = (outcome.islands[0]!.steps + outcome.islands[1]!.steps) / 2;
  expect(meanSteps).toBeLessThan(run.now().runStep);
  expect(run.now().bytes.dataParallelPerIsland).toBe(8 * run.parameters * meanSteps);
  expect(() => createReplayFolder(out, world, 'two.yaml')).toThrow(/is not empty/);
});

it('islands without a home are shown with the location and power from the world file', async () => {
  const lab = { name: 'lab', tokensPerS: 1, powerW: 500, location: { latitudeDeg: 60, longitudeDeg: 11 } };
  const described = {
    run: { parameters: 1e6, steps: 20, tokensPerStep: 180 },
    islands: [lab, { name: 'nowhere', tokensPerS: 1 }],
  };
  const world = parseWorld(JSON.stringify(described), 'lab.yaml') as WorldFile;
  const out = folder();
  const shown = createReplayFolder(out, world, 'lab.yaml');
  shown.conclude(simulateWorld(describeWorld(world, 'lab.yaml'), { witness: shown }));
  const run = withHomes(await openEndedRun(out));
  onTestFinished(() => run.close());
  expect(placesOf(run)).toMatchObject({ island: ['lab'], latitudeDeg: [60], elsewhere: 1 });
  expect(run.now().energy!.totalWh).toBeCloseTo(500);
});
