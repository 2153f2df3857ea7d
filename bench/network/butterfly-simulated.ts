import type { Topology } from '../../src/outer/settings.ts';
import { STRATEGIES } from '../../src/outer/strategies.ts';
import { simulateWorld } from '../../src/simulate/simulation.ts';

/** Headers take 66 bytes of a 1,514-byte Ethernet frame. */
const PAYLOAD_SHARE = 1_448 / 1_514;
const MERGES = 10;

/**
 * The same merge in the simulator.
 * @param workS total CPU time of one merge, excluding the network
 * @returns seconds between merges
 */
export function simulatedMergeS(
  topology: Topology,
  islands: number,
  { elements, mbitPerS, workS }: { readonly elements: number; readonly mbitPerS: number; readonly workS: number },
): number {
  const bitsPerS = 1e6 * mbitPerS * PAYLOAD_SHARE;
  const rates = { upBitsPerS: bitsPerS, downBitsPerS: bitsPerS };
  const endedMs = (steps: number): number => {
    const outer = STRATEGIES.fedavg({ islands, steps, inner: 'muon' });
    const exchange = { topology, innerSteps: 1, upCodec: 'int4', downCodec: 'int4', graceS: 600 } as const;
    return simulateWorld({
      run: { outer: { ...outer, ...exchange }, steps, parameters: elements, tokensPerStep: 1, leaseMs: 60_000 },
      host: { ...rates, mergeMs: 1_000 * workS },
      islands: Array.from({ length: islands }, (_, i) => ({ name: `i-${i + 1}`, stepMs: 1, ...rates, roundTripMs: 1 })),
    }).endedMs;
  };
  // Exclude the first merges, during which islands join and probe which peers they can reach.
  return (endedMs(3 + MERGES) - endedMs(3)) / MERGES / 1_000;
}
