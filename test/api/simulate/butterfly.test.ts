import { describe, expect, it } from 'vitest';
import { simulateWorld } from '../../../src/api/simulate/simulation.ts';
import type { SimulatedIsland, WorldDescription, WorldOutcome } from '../../../src/api/simulate/world/description.ts';
import { encodedBytes } from '../../../src/exchange/outer/codecs/numbers.ts';
import { STRATEGIES } from '../../../src/exchange/outer/strategies.ts';
import { simulated } from './simulated.ts';

const PARAMETERS = 3_400_000;
const UPDATE = encodedBytes('int4', PARAMETERS);
const SUM = encodedBytes('int8', PARAMETERS);
const MBIT = 1e6;

type Topology = 'star' | 'butterfly';

/** Islands with negligible step time, so that only the links matter. */
function worldOf(topology: Topology, count: number, steps: number, island: Partial<SimulatedIsland> = {}) {
  const outer = STRATEGIES.fedavg({ islands: count, steps, inner: 'muon' });
  const rates = { upBitsPerS: 20 * MBIT, downBitsPerS: 20 * MBIT };
  const exchange = { topology, innerSteps: 10, upCodec: 'int4', downCodec: 'int4' } as const;
  return {
    run: { outer: { ...outer, ...exchange }, steps, parameters: PARAMETERS, tokensPerStep: 10, leaseMs: 60_000 },
    host: rates,
    islands: Array.from({ length: count }, (_, i) => ({
      name: `island-${i + 1}`,
      stepMs: 1,
      ...rates,
      roundTripMs: 1,
      ...island,
    })),
  } satisfies WorldDescription;
}

const bytesOf = ({ hostBytes }: WorldOutcome): number => hostBytes.received + hostBytes.sent;

/** Cost of one steady-state merge, excluding joining and reachability probes. */
function oneMerge(topology: Topology, count: number) {
  const [few, many] = [simulateWorld(worldOf(topology, count, 30)), simulateWorld(worldOf(topology, count, 130))];
  const each = (of: (outcome: WorldOutcome) => number): number => (of(many) - of(few)) / 10;
  return {
    seconds: each(({ endedMs }) => endedMs / 1_000),
    hostBytes: each(bytesOf),
    islandBytes: each(({ islands }) => islands[0]!.upBytes + islands[0]!.downBytes),
  };
}

describe('a simulated butterfly', () => {
  it.each([4, 16])('transfers the bytes of a reduce-scatter plus an all-gather: %d islands', (count) => {
    const { hostBytes, islandBytes } = oneMerge('butterfly', count);
    const others = (count - 1) / count;
    // Spot checks recompute one chunk in sixteen.
    expect(hostBytes / ((17 / 16) * SUM + UPDATE)).toBeCloseTo(1, 1);
    expect(islandBytes / (4 * others * UPDATE + (SUM + UPDATE) / count)).toBeCloseTo(1, 1);
  });

  it('merges the same tokens in the same number of merges as a star', () => {
    const [star, butterfly] = (['star', 'butterfly'] as const).map((topology) =>
      simulateWorld(worldOf(topology, 6, 100)),
    );
    expect([butterfly!.status, butterfly!.merges]).toEqual(['finished', star!.merges]);
    expect(butterfly!.mergedTokens).toBe(star!.mergedTokens);
  });

  it('lets unreachable islands upload to the coordinator', () => {
    const world = worldOf('butterfly', 6, 130);
    const some = { ...world, islands: world.islands.map((island, i) => ({ ...island, isReached: i < 3 })) };
    const none = { ...world, islands: world.islands.map((island) => ({ ...island, isReached: false })) };
    const [all, half, star] = [world, some, none].map((each) => bytesOf(simulateWorld(each)));
    expect(star).toBe(bytesOf(simulateWorld(worldOf('star', 6, 130))));
    expect(half! - all!).toBeGreaterThan(10 * 3 * UPDATE);
    expect(star! - half!).toBeGreaterThan(10 * 3 * UPDATE);
  });

  it('finishes when all islands send late updates with zero steps', () => {
    const outer = {
      strategy: 'decoupled',
      innerSteps: 40,
      fragments: 2,
      quorum: 2,
      topology: 'butterfly',
      maxStaleness: 2,
    };
    const { merges } = simulated({
      run: { parameters: 3e6, steps: 200, days: 0.1, tokensPerStep: 1_000, outer },
      islands: [
        { name: 'g', tokensPerS: 2_000, uplinkMbitPerS: 100 },
        { name: 'x', tokensPerS: 2_000, uplinkMbitPerS: 0.5, downlinkMbitPerS: 100 },
        { name: 'y', count: 2, tokensPerS: 1_000, uplinkMbitPerS: 1, downlinkMbitPerS: 8 },
      ],
    });
    expect(merges).toBeGreaterThanOrEqual(10);
  });

  it('survives island failures during reductions, deterministically', () => {
    const fragile = worldOf('butterfly', 8, 1_000, { failures: { everyMs: 60_000, backMs: 5_000 } });
    const outcome = simulateWorld(fragile);
    expect(outcome.status).toBe('finished');
    expect(outcome.islands.reduce((sum, { failures }) => sum + failures, 0)).toBeGreaterThan(20);
    expect(simulateWorld(fragile)).toEqual(outcome);
  });
});
