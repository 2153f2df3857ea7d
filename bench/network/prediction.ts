import { simulateWorld } from '../../src/api/simulate/simulation.ts';
import type { SimulatedIsland, WorldDescription } from '../../src/api/simulate/world/description.ts';
import type { OuterSettings } from '../../src/exchange/outer/settings.ts';
import type { RealRun, RealSpan } from '../common/real-run.ts';
import type { Link } from '../common/throttle.ts';

/** The metrics on which a run and its simulation are compared. */
export interface RunProfile {
  /** From the first step to the end of the last. */
  readonly seconds: number;
  /** Mean fraction of that time that islands spent in training steps. */
  readonly computing: number;
  /** Upload per island. Downloads are not compared: they include training data, which is not simulated. */
  readonly upBytes: number;
  readonly merges: number;
  /** Merged tokens. Islands train additional tokens while the last merges complete. */
  readonly tokens: number;
}

export interface Predicted {
  readonly outer: OuterSettings;
  readonly steps: number;
  readonly parameters: number;
  readonly tokensPerStep: number;
  readonly links: readonly Link[];
}

type Steps = readonly RealSpan[];
const named = (spans: readonly RealSpan[], name: string): Steps => spans.filter((span) => span.name === name);
const mean = (values: readonly number[]): number => values.reduce((sum, value) => sum + value, 0) / values.length;

export function runProfileOf({ islands, merges, mergedTokens }: RealRun, fragments: number): RunProfile {
  const steps = islands.map(({ spans }) => named(spans, 'step'));
  const began = (span: RealSpan): number => span.beganMs;
  const ended = (span: RealSpan): number => span.beganMs + span.tookMs;
  const lasted = steps.map((all) => ended(all.at(-1)!) - began(all[0]!));
  return {
    seconds: mean(lasted) / 1_000,
    computing: mean(steps.map((all, i) => all.reduce((sum, { tookMs }) => sum + tookMs, 0) / lasted[i]!)),
    upBytes: mean(islands.map(({ upBytes }) => upBytes)),
    merges,
    tokens: mergedTokens / fragments,
  };
}

/**
 * Simulates the same run. Uses each island's measured step times, so that machine load is not counted as simulator
 * error, and the mean encode, merge and decode times. Everything else is predicted.
 */
export function predict(
  { islands }: RealRun,
  { outer, steps, parameters, tokensPerStep, links }: Predicted,
): RunProfile {
  const described = islands.map(({ spans }, i): SimulatedIsland => {
    const meanMs = (name: string): number => mean(named(spans, name).map(({ tookMs }) => tookMs));
    const { bitsPerS, roundTripMs } = links[i]!;
    return {
      name: `island-${i + 1}`,
      stepMs: named(spans, 'step').map(({ tookMs }) => tookMs),
      exchange: { packMs: meanMs('copy') + meanMs('pack'), openMs: meanMs('open'), takeMs: meanMs('take') },
      upBitsPerS: bitsPerS,
      downBitsPerS: bitsPerS,
      roundTripMs,
    };
  });
  const world: WorldDescription = {
    run: { outer, steps, parameters, tokensPerStep, leaseMs: 15_000 },
    host: { upBitsPerS: 1e10, downBitsPerS: 1e10, mergeMs: 0 },
    islands: described,
  };
  const bytesAfter = (rounds: number): number => {
    const ended = simulateWorld({ ...world, run: { ...world.run, steps: rounds * outer.innerSteps } }).islands[0]!;
    return ended.upBytes + ended.downBytes;
  };
  // Subtract the first round, which includes the model download.
  const mergeMs = meanMergeMs(islands, links, (bytesAfter(2) - bytesAfter(1)) / outer.fragments);
  const { islands: simulated, merges, mergedTokens } = simulateWorld({ ...world, host: { ...world.host, mergeMs } });
  return {
    seconds: mean(simulated.map(({ computedMs, computingShare }) => computedMs / computingShare)) / 1_000,
    computing: mean(simulated.map(({ computingShare }) => computingShare)),
    upBytes: mean(simulated.map(({ upBytes }) => upBytes)),
    merges,
    tokens: mergedTokens,
  };
}

/** Mean time from the last update to the merged fragment, excluding the network. @param bytes upload plus download */
function meanMergeMs(islands: RealRun['islands'], links: readonly Link[], bytes: number): number {
  const waits = islands.map(({ spans }, i) => {
    const { bitsPerS, roundTripMs } = links[i]!;
    const networkMs = (8_000 * bytes) / bitsPerS + roundTripMs;
    const merged = named(spans, 'merged');
    return named(spans, 'contribution').map(({ beganMs }, merge) => {
      // The fragment arrives when its span begins; the span ends with the current step.
      return (merged[merge]?.beganMs ?? 0) - beganMs - networkMs;
    });
  });
  // The island that uploaded last did not wait for the others.
  return Math.max(0, mean(waits[0]!.map((_, merge) => Math.min(...waits.map((all) => all[merge] ?? 0)))));
}
