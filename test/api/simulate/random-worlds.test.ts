import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { simulateWorld } from '../../../src/api/simulate/simulation.ts';
import type { WorldDescription } from '../../../src/api/simulate/world/description.ts';
import { STRATEGIES } from '../../../src/exchange/outer/strategies.ts';
import { cases } from '../../soak.ts';

const STEPS = 40;

const island = fc.record({
  stepMs: fc.integer({ min: 20, max: 5_000 }),
  upBitsPerS: fc.integer({ min: 1e6, max: 1e9 }),
  downBitsPerS: fc.integer({ min: 1e6, max: 1e9 }),
  roundTripMs: fc.integer({ min: 0, max: 400 }),
  isReached: fc.boolean(),
  sharedLink: fc.option(fc.constant('street'), { nil: undefined }),
  failures: fc.option(
    fc.record({ everyMs: fc.integer({ min: 60_000, max: 1e7 }), backMs: fc.integer({ min: 0, max: 20_000 }) }),
    {
      nil: undefined,
    },
  ),
});

const world: fc.Arbitrary<WorldDescription> = fc
  .record({
    islands: fc.array(island, { minLength: 1, maxLength: 5 }),
    strategy: fc.constantFrom('auto', 'diloco', 'decoupled', 'streaming', 'dilocox', 'fedavg'),
    innerSteps: fc.constantFrom(5, 10, 20),
    isButterfly: fc.boolean(),
    parameters: fc.integer({ min: 1_000, max: 1_000_000 }),
    mergeMs: fc.integer({ min: 0, max: 500 }),
  })
  .map(({ islands, strategy, innerSteps, isButterfly, parameters, mergeMs }) => ({
    run: {
      outer: {
        ...STRATEGIES[strategy]({ islands: islands.length, steps: STEPS, inner: 'adamw' }),
        innerSteps,
        // The butterfly topology needs a dense codec.
        ...(isButterfly ? { topology: 'butterfly', upCodec: 'int4' } : {}),
      },
      steps: STEPS,
      parameters,
      tokensPerStep: 100,
      leaseMs: 15_000,
    },
    host: { upBitsPerS: 1e9, downBitsPerS: 1e9, mergeMs },
    islands: islands.map((one, i) => ({ ...one, name: `island-${i + 1}` })),
  }));

it('any world finishes, merges only trained tokens, and is deterministic', async () => {
  await fc.assert(
    fc.property(world, (description) => {
      const outcome = simulateWorld(description);
      const { islands, mergedTokens, status } = outcome;
      expect(status).toBe('finished');
      expect(mergedTokens).toBeGreaterThan(0);
      const fits = (bytes: number, bitsPerS: number): void =>
        expect(8 * (bytes - 1)).toBeLessThanOrEqual((bitsPerS * outcome.endedMs * (1 + 1e-9)) / 1_000);
      fits(outcome.hostBytes.received, description.host.downBitsPerS);
      fits(outcome.hostBytes.sent, description.host.upBitsPerS);
      for (const [i, one] of islands.entries()) {
        const { upBitsPerS, downBitsPerS, sharedLink } = description.islands[i]!;
        // Peer traffic between islands on a shared link bypasses that link.
        if (sharedLink === undefined) {
          fits(one.upBytes, upBitsPerS);
          fits(one.downBytes, downBitsPerS);
        }
        expect(one.mergedTokens).toBeLessThanOrEqual(100 * one.steps + 1e-6);
        expect(one.computingShare).toBeLessThanOrEqual(1 + 1e-9);
        // The island has downloaded the whole float32 model at least once.
        if (one.steps > 0) expect(one.downBytes).toBeGreaterThanOrEqual(4 * description.run.parameters);
      }
      expect(simulateWorld(description)).toEqual(outcome);
    }),
    { numRuns: cases(40), seed: 1, endOnFailure: true },
  );
});
