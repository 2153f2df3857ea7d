import { z } from 'zod';

/**
 * The throughput that a bid rests on: tokens per second of wall time, sustained over whole rounds. It combines the provider's measured speed at the
 * model's size with the run's cost of a token and of a round. `npm run bench market -- --only earnings` compares it with real runs.
 */

const flop = z.number().min(1).max(1e18);

/** What a run costs an island beyond six operations per parameter and token. */
export const workloadSchema = z.object({
  /** Per paid token, with attention, the optimizer, validation and merges. */
  flopPerToken: flop,
  tokensPerRound: z.number().min(1).max(1e15),
  /** Merges per round that an island waits for, and the bytes that it uploads for them; 0 where training overlaps them. */
  blockingMerges: z.number().min(0).max(1e6),
  blockingBytes: z.number().min(0).max(1e15),
});
export type Workload = z.output<typeof workloadSchema>;

/** Measured at several model sizes (six operations per parameter), counting all operations as a workload does. */
export const speedsSchema = z
  .array(z.object({ flopPerToken: flop, flopPerS: flop }))
  .min(1)
  .max(16);
export type Speeds = z.output<typeof speedsSchema>;

/** Assumed for one merge: round trips to the coordinator and its write to disk. */
const MERGE_LATENCY_S = 0.05;
/** Assumed where a provider states none. */
const DEFAULT_UPLINK_MBIT_PER_S = 20;

/** Of an offer. */
interface Measured {
  readonly flopPerS: number;
  readonly speeds?: Speeds | undefined;
  readonly uplinkMbitPerS?: number | null;
}

export function sustainedTokensPerS(
  { flopPerS, speeds, uplinkMbitPerS }: Measured,
  { flopPerToken, workload }: { readonly flopPerToken: number; readonly workload?: Workload | undefined },
): number {
  // Providers of earlier versions measure one model, and bid by this formula.
  if (speeds === undefined) return flopPerS / flopPerToken;
  const computeS = (workload?.flopPerToken ?? flopPerToken) / flopPerSAt(speeds, flopPerToken);
  if (workload === undefined) return 1 / computeS;
  const { tokensPerRound, blockingMerges, blockingBytes } = workload;
  const uploadS = (8 * blockingBytes) / (1e6 * (uplinkMbitPerS || DEFAULT_UPLINK_MBIT_PER_S));
  return 1 / (computeS + (blockingMerges * MERGE_LATENCY_S + uploadS) / tokensPerRound);
}

/** Small models use a processor far less efficiently. Interpolates on log-log axes, and is constant beyond the measured sizes. */
function flopPerSAt(speeds: Speeds, flopPerToken: number): number {
  const sorted = speeds.toSorted((a, b) => a.flopPerToken - b.flopPerToken);
  const below = sorted.findLast((point) => point.flopPerToken <= flopPerToken);
  const above = sorted.find((point) => point.flopPerToken > flopPerToken);
  if (below === undefined || above === undefined) return (below ?? above)!.flopPerS;
  const share = Math.log(flopPerToken / below.flopPerToken) / Math.log(above.flopPerToken / below.flopPerToken);
  return below.flopPerS * (above.flopPerS / below.flopPerS) ** share;
}
