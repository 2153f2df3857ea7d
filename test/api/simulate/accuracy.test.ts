import { describe, expect, it } from 'vitest';
import { compare, INT4, predictionErrorOf } from '../../../bench/network/simulator-accuracy.ts';
import { IS_SOAK } from '../../soak.ts';

/** `npm run bench network -- --only simulator-accuracy` compares three kinds of longer runs. */
// A timed comparison, which only the soak runs. Retried, because other processes may take the CPU between steps.
describe.runIf(IS_SOAK)(
  '[soak] predicts a real run within 5 %: duration, bytes, utilization, merges and tokens',
  { retry: 2 },
  () => {
    it.each([
      { id: 'rounds', steps: 24, outer: { innerSteps: 8, upCodec: 'int4' } },
      // Islands keep training during merges, until they learn that the run is over.
      {
        id: 'decoupled',
        steps: 60,
        outer: { strategy: 'decoupled', innerSteps: 20, overlapSteps: 12, quorum: 2, ...INT4 },
      },
    ])('$id', async (setup) => {
      const compared = await compare(setup);
      const details = JSON.stringify(compared);
      expect(compared.simulated.merges, details).toBe(compared.real.merges);
      // In synchronous rounds, all islands train the same number of steps.
      if (setup.id === 'rounds') expect(compared.simulated.tokens, details).toBe(compared.real.tokens);
      for (const measure of ['seconds', 'computing', 'upBytes', 'tokens'] as const)
        expect(predictionErrorOf(compared, measure), `${measure}: ${details}`).toBeLessThan(0.05);
    });
  },
);
