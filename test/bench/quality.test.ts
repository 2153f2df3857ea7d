import { expect, it } from 'vitest';
import { lossesOf } from '../../bench/energy/curtail-training.ts';
import { runTrial } from '../../bench/quality/run-trial.ts';
import { auto, base, streaming } from '../../bench/quality/trials.ts';
import { HOUR_MS, seriesOf } from '../../src/energy/series.ts';
import { firstVariants } from '../soak.ts';

let untrained: ReturnType<typeof runTrial> | undefined;

/**
 * The quality benchmarks drive the real island and coordinator state machines, so they must forward all their messages.
 */
it.each(
  firstVariants(1, [
    ['rounds', auto('small', 12, 2, { innerSteps: 4 })],
    ['shared momentum', auto('small', 12, 2, { innerSteps: 3, shareMomentumEvery: 2 })],
    ['streaming fragments', streaming('small', 12, 2, { innerSteps: 8 })],
  ] as const),
)('islands keep merging until the end of a trial: %s', async (_, trial) => {
  untrained ??= runTrial({ ...base('small', 12, 2, { who: 'untrained' }), seed: 1 });
  const result = await runTrial({ ...trial, seed: 1 });
  expect(result.merges).toBeGreaterThan(1);
  // With streaming fragments, some work of the last steps arrives too late to be merged.
  expect(result.goodput).toBeGreaterThan(0.8);
  expect(result.test).toBeLessThan((await untrained).test - 0.1);
});

it('a lost update costs one round and does not affect later ones', async () => {
  const trial = auto('small', 60, 4, { innerSteps: 3, graceS: 60 }, { lost: 0.25, batch: 1 });
  const { goodput } = await runTrial({ ...trial, seed: 2 });
  expect(goodput).toBeGreaterThan(0.5);
});

it('sites that take turns according to grid intensity upload their partial work', async () => {
  const origin = { quality: 'assumed', method: 'typed in a test' } as const;
  const turns = (turn: number) =>
    seriesOf(
      0,
      HOUR_MS,
      Array.from({ length: 200 }, (_, i) => (i % 3 === turn ? 50 : 500)),
      origin,
    );
  const sites = { grids: [0, 1].map(turns), startMs: 0, siteHours: 4, stepsPerHour: 6, thresholdG: 100 };
  const { sites: loss, merges, merged } = await lossesOf(sites, 1);
  expect(merges).toBeGreaterThanOrEqual(4);
  // Work in progress at the end is not merged.
  expect(merged).toBeGreaterThan(0.8);
  expect(loss).toBeLessThan(Math.log(512));
});
