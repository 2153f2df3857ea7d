import { describe, expect, it } from 'vitest';
import { DEVICES } from '../../../src/api/plan/devices.ts';
import { BANDWIDTH_EFFICIENCY, exchangeTime } from '../../../src/api/plan/exchange.ts';
import { type FoundPlan, planWith, type Question } from '../../../src/api/plan/plan.ts';
import { simulateWorld } from '../../../src/api/simulate/simulation.ts';
import type { OuterSettings } from '../../../src/exchange/outer/settings.ts';
import { STRATEGIES } from '../../../src/exchange/outer/strategies.ts';
import { firstVariants } from '../../soak.ts';

const ISLANDS = 8;
const MBIT = 1e6;
const NUMBERS_PER_S = 1e12;

const question = (parameters: number, upMbit: number): Question => ({
  model: { parameters },
  until: { tokens: 20 * parameters },
  groups: [
    {
      name: 'island',
      count: ISLANDS,
      device: DEVICES.h100,
      link: { upBitsPerS: upMbit * MBIT, downBitsPerS: upMbit * MBIT, roundTripS: 0.08 },
      gCO2ePerKWh: 400,
      pricePerKWh: 0.1,
      hoursPerDay: 24,
      isReached: true,
    },
  ],
  host: { bitsPerS: 1e12, numbersPerS: NUMBERS_PER_S },
  goal: 'time',
});

/** Simulates a few rounds of a plan with the real coordinator and islands. @returns merged tokens per second */
function simulated(plan: FoundPlan, { model: { parameters }, groups }: Question, outer: OuterSettings): number {
  const [island] = plan.islands;
  const { link } = groups[0]!;
  const { islands, mergedTokens, endedMs } = simulateWorld({
    run: {
      outer: { ...outer, innerSteps: plan.innerSteps, upCodec: plan.exchange.codec, downCodec: plan.exchange.codec },
      steps: 12 * plan.innerSteps,
      parameters,
      tokensPerStep: plan.batchTokens,
      leaseMs: 3_600_000,
    },
    host: { upBitsPerS: 1e12, downBitsPerS: 1e12 },
    islands: Array.from({ length: ISLANDS }, (_, i) => ({
      name: `island-${i + 1}`,
      stepMs: (1_000 * plan.batchTokens) / island!.tokensPerS,
      upBitsPerS: BANDWIDTH_EFFICIENCY * link.upBitsPerS,
      downBitsPerS: BANDWIDTH_EFFICIENCY * link.downBitsPerS,
      roundTripMs: 1_000 * link.roundTripS,
    })),
  });
  return mergedTokens / ((endedMs - islands[0]!.beganMs) / 1_000);
}

describe('a plan compared with its simulation', () => {
  it.each(
    firstVariants(2, [
      [1e9, 100],
      [1e10, 1_000],
      [1.07e11, 1_000],
    ] as const),
  )('predicts the merged tokens per second in rounds: %d parameters behind %d Mbit/s', (parameters, upMbit) => {
    const asked = question(parameters, upMbit);
    const plan = planWith(asked, asked.groups, { kind: 'rounds', fragments: 1, codec: 'int4' }, 1)!;
    const found = simulated(plan, asked, STRATEGIES.fedavg({ islands: ISLANDS, steps: 1_000, inner: 'muon' }));
    expect(found / (plan.tokens / plan.calendarS)).toBeCloseTo(1, 1);
  });

  it.each(['star', 'butterfly'] as const)('predicts the exchange time within 10 %: %s', (topology) => {
    const [parameters, mbitPerS] = [1e9, 100];
    const asked = question(parameters, mbitPerS);
    const host = { bitsPerS: mbitPerS * MBIT, numbersPerS: NUMBERS_PER_S };
    const exchange = { kind: 'rounds', fragments: 1, codec: 'int4', topology } as const;
    const { allS } = exchangeTime(parameters, ISLANDS, exchange, asked.groups[0]!.link, host);
    const outer = { ...STRATEGIES.fedavg({ islands: ISLANDS, steps: 10, inner: 'muon' }), topology, innerSteps: 1 };
    const rates = {
      upBitsPerS: BANDWIDTH_EFFICIENCY * host.bitsPerS,
      downBitsPerS: BANDWIDTH_EFFICIENCY * host.bitsPerS,
    };
    const endedMs = (steps: number): number =>
      simulateWorld({
        run: {
          // The first island to get the result waits for the others.
          outer: { ...outer, graceS: 3_600, upCodec: 'int4', downCodec: 'int4' },
          ...{ steps, parameters, tokensPerStep: 1, leaseMs: 3_600_000 },
        },
        host: rates,
        islands: Array.from({ length: ISLANDS }, (_, i) => ({ name: `i-${i}`, stepMs: 1, ...rates, roundTripMs: 80 })),
      }).endedMs;
    const measured = (endedMs(12) - endedMs(2)) / 10_000;
    expect(measured / allS).toBeGreaterThan(0.9);
    expect(measured / allS).toBeLessThan(1.1);
  });
});
