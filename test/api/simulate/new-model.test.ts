/** Real training of a tiny new model in simulated time, with the settings that a user gets. */
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { trainSimulated } from '../../../bench/scaling/simulated-run.ts';
import { planRun } from '../../../src/api/launch/estimate/dry-run.ts';
import { planLines } from '../../../src/cli/common/estimate-text.ts';
import { ROOT, scratch } from '../../e2e/command.ts';

const runFile = (outer: object, stop: object = { totalSteps: 400 }) => ({
  ...{ model: { layers: 1, hiddenSize: 16, heads: 1, tieEmbeddings: false }, tokenizer: { vocabularySize: 260 } },
  ...{ data: { paths: 'data/austen/persuasion.txt' }, sequenceLength: 8, batchSize: 2, islands: 3 },
  ...{ stop, outer, evaluation: { everyMerges: 1e6, tokens: 256 } },
});
const steady = [3_000, 4_000].map((stepMs) => ({ stepMs }));
/** 12,464 parameters in int4, with one scale per 256, in both directions, and 3 kB for messages. */
const ROUND_BYTES = 3_000 + 2 * (12_464 / 2 + 4 * Math.ceil(12_464 / 256));

it('keeps the traffic cap with fewer islands than planned, and trains all steps', async () => {
  const free = await trainSimulated(runFile({}), steady.concat({ stepMs: 5_000 }));
  expect(free.merges.length).toBeGreaterThan(40);
  const failing = { stepMs: 5_000, failures: { everyMs: 30_000, backMs: 1e9 } };
  const capped = await trainSimulated(runFile({ maxTrafficGB: (12.5 * ROUND_BYTES) / 1e9 }), [...steady, failing]);
  expect([capped.merges.length, capped.crashes, capped.tokens]).toEqual([12, 1, free.tokens]);
});

it.each([
  [{ maxTrafficGB: 1e-5 }, undefined, /pays for fewer than the 2 merges/],
  [{ maxTrafficGB: 1e-4, startSteps: 30, schedule: 'measured' }, undefined, /fewer than the 32 merges/],
  [{ maxTrafficGB: 1, innerSteps: 7 }, undefined, /needs the measured schedule/],
  [{ maxTrafficGB: 1, schedule: 'measured', fragments: 2 }, undefined, /which is off: .*outer.fragments/],
  [{ maxTrafficGB: 1 }, { minutes: 5 }, /no known number of steps/],
  [{ gainExponent: 1, strategy: 'diloco' }, undefined, /which this run does not use/],
])('refuses a setting that it cannot honor: %j', async (outer, stop, what) => {
  await expect(trainSimulated(runFile(outer, stop), steady)).rejects.toThrow(what);
});

it('gives an island that returns from a crash an optimizer state, and counts its transfer', async () => {
  const machines = [...steady, { stepMs: 5_000, failures: { everyMs: 200_000, backMs: 20_000 } }];
  const [warm, cold] = [
    await trainSimulated(runFile({}), machines),
    await trainSimulated(runFile({ warmStart: false }), machines),
  ];
  expect(warm.crashes).toBeGreaterThan(0);
  expect(warm.merges).toEqual(cold.merges);
  expect(warm.loss).not.toBe(cold.loss);
  // At least one moment per parameter is uploaded and downloaded.
  expect(warm.bytes - cold.bytes).toBeGreaterThan(2 * 4 * 12_464);
});

it('estimates the traffic with and without a cap', async () => {
  const folder = scratch();
  const estimate = async (outer: object, islands?: number) => {
    const file = path.join(folder, 'run.yaml');
    const data = { paths: path.join(ROOT, 'data/austen/persuasion.txt') };
    writeFileSync(file, JSON.stringify({ ...runFile(outer, { totalSteps: 3_072 }), data }));
    return planLines(
      (await planRun(file, islands, {
        environment: { ...process.env, HELIOTROPE_HOME: folder },
        signal: new AbortController().signal,
      }))!,
      String,
    ).join('\n');
  };
  // 1,024 steps per island, in rounds of 16 or 4 steps.
  expect(await estimate({})).toMatch(/64 merges of 12.9 kB.*\n.*up to 3.29 MB if the links allow/);
  const capped = await estimate({ maxTrafficGB: (12.5 * ROUND_BYTES) / 1e9 });
  expect(capped).toMatch(/12 merges of 12.9 kB.*\n.*capped at 198 kB/);
  expect(capped).toContain('outer.maxTrafficGB turns off outer.warmStart');
  expect(await estimate({ maxTrafficGB: 0.001 }, 1)).toMatch(/capped at 1.00 MB.*turns off hand-over/s);
});
