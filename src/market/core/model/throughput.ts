import { z } from 'zod';
import { streamingS } from '../../../util/streaming-time.ts';
import { chosenPlan, type GpuMachine, type GpuNeeds } from './gpu-plans.ts';

/**
 * The throughput estimate behind a bid: tokens per second of wall time, sustained over whole rounds. It combines the
 * provider's measured speed at the model's size with the run's cost per token and per round. `npm run bench
 * community` compares the resulting quotes with real jobs' costs.
 */

const flop = z.number().min(1).max(1e18);

/** A run's actual compute and communication cost, beyond the 6 FLOPs per parameter and token. */
export const workloadSchema = z.object({
  /** FLOPs per paid token, including attention, the optimizer, validation and merges. */
  flopPerToken: flop,
  tokensPerRound: z.number().min(1).max(1e15),
  /** Merges per round that block training, and the bytes uploaded for them; 0 if training overlaps them. */
  blockingMerges: z.number().min(0).max(1e6),
  blockingBytes: z.number().min(0).max(1e15),
  /** The tokens of one step: those that are computed, prompts included, and those that are paid. */
  step: z.object({ tokens: z.number().min(1).max(1e15), paidTokens: z.number().min(1).max(1e15) }).optional(),
});
export type Workload = z.output<typeof workloadSchema>;

/** FLOP/s at several model sizes (`flopPerToken` is 6 × parameters), with operations counted as in a workload. */
export const speedsSchema = z
  .array(z.object({ flopPerToken: flop, flopPerS: flop }))
  .min(1)
  .max(16);
export type Speeds = z.output<typeof speedsSchema>;

/** Assumed latency of one merge: round trips to the coordinator and its disk write. */
const MERGE_LATENCY_S = 0.05;
/** Used if the offer states no upload bandwidth. */
const DEFAULT_UPLINK_MBIT_PER_S = 20;

interface Measured extends GpuMachine {
  readonly flopPerS: number;
  readonly speeds?: Speeds | undefined;
  readonly uplinkMbitPerS?: number | null;
}

interface Work extends GpuNeeds {
  readonly flopPerToken: number;
  readonly workload?: Workload | undefined;
}

export function sustainedTokensPerS(machine: Measured, work: Work): number {
  const { flopPerS, speeds, uplinkMbitPerS } = machine;
  const { flopPerToken, workload } = work;
  // Older providers measure a single model, and bid by this formula.
  if (speeds === undefined) return flopPerS / flopPerToken;
  const computeS = (workload?.flopPerToken ?? flopPerToken) / flopPerSAt(speeds, flopPerToken) + copySOf(machine, work);
  if (workload === undefined) return 1 / computeS;
  const { tokensPerRound, blockingMerges, blockingBytes } = workload;
  const uploadS = (8 * blockingBytes) / (1e6 * (uplinkMbitPerS || DEFAULT_UPLINK_MBIT_PER_S));
  return 1 / (computeS + (blockingMerges * MERGE_LATENCY_S + uploadS) / tokensPerRound);
}

/** Seconds per paid token in which a GPU waits for the layers of a base that it cannot hold. Modelled. */
function copySOf(machine: Measured, work: Work): number {
  const { streamed, memoryGB = 0 } = chosenPlan(machine, work) ?? {};
  if (streamed === undefined) return 0;
  const { acceleratorCount: gpus = 1, gpuHost } = machine;
  const { tokens, paidTokens } = work.workload?.step ?? {
    tokens: gpus * streamed.passTokens,
    paidTokens: gpus * streamed.passTokens,
  };
  const passes = Math.ceil(tokens / gpus / streamed.passTokens);
  // Each GPU reads its own file.
  return (passes * streamingS(1e9 * streamed.sizeGB, (1e9 * (gpuHost!.memoryGB - memoryGB)) / gpus)) / paidTokens;
}

/** Interpolates on log-log axes, as small models are far less efficient. Constant beyond the measured sizes. */
function flopPerSAt(speeds: Speeds, flopPerToken: number): number {
  const sorted = speeds.toSorted((a, b) => a.flopPerToken - b.flopPerToken);
  const below = sorted.findLast((point) => point.flopPerToken <= flopPerToken);
  const above = sorted.find((point) => point.flopPerToken > flopPerToken);
  if (below === undefined || above === undefined) return (below ?? above)!.flopPerS;
  const share = Math.log(flopPerToken / below.flopPerToken) / Math.log(above.flopPerToken / below.flopPerToken);
  return below.flopPerS * (above.flopPerS / below.flopPerS) ** share;
}

/** Training FLOPs per token: 2 per parameter forward and 4 backward (Kaplan et al. 2020, section 2.1). */
export const flopPerTokenOf = (parameters: number): number => 6 * parameters;
