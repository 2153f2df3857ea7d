import { expect, it } from 'vitest';
import { runTrial } from '../../bench/quality/run-trial.ts';
import { base } from '../../bench/quality/trials.ts';
import { chooseSettings } from '../../src/exchange/outer/strategies.ts';
import { firstVariants } from '../soak.ts';

const twoIslands = (outer: object, latencyS = 0) => {
  const rule = chooseSettings({ islands: 2, steps: 12, inner: 'muon', innerSteps: 1 });
  return base('small', 12, 2, { outer: { ...rule, ...outer }, latencyS });
};
const STREAMING = { innerSteps: 8, fragments: 4, overlapSteps: 2, localShare: 0.5, upCodec: 'e3m0' };

let untrained: ReturnType<typeof runTrial> | undefined;

/**
 * The quality benchmarks drive the real island and coordinator state machines, so they must forward all their messages.
 */
it.each(
  firstVariants(1, [
    ['rounds', twoIslands({ innerSteps: 4 })],
    ['shared momentum', twoIslands({ innerSteps: 3, shareMomentumEvery: 2 })],
    ['streaming fragments', twoIslands(STREAMING, 1)],
  ] as const),
)('islands keep merging until the end of a trial: %s', async (_, trial) => {
  untrained ??= runTrial({ ...base('small', 12, 2, { who: 'untrained' }), seed: 1 });
  const result = await runTrial({ ...trial, seed: 1 });
  expect(result.merges).toBeGreaterThan(1);
  // With streaming fragments, some work of the last steps arrives too late to be merged.
  expect(result.goodput).toBeGreaterThan(0.8);
  expect(result.test).toBeLessThan((await untrained).test - 0.1);
});
