import type { Exchange } from './exchange.ts';

/** Relative increase in final loss over one synchronous cluster; 0.01 is 1 %. */
export interface Gap {
  readonly least: number;
  readonly likely: number;
  readonly most: number;
}

/**
 * Chinchilla scaling law, L = E + A / N^α + B / D^β, with the constants as corrected by Besiroglu et al. (arXiv
 * 2404.10102). They are specific to one corpus and tokenizer, so differences are more reliable than absolute values.
 */
const [E, A, ALPHA, B, BETA] = [1.8172, 482.01, 0.3478, 2085.43, 0.3658];
export const clusterLoss = (parameters: number, tokens: number): number =>
  E + A / parameters ** ALPHA + B / tokens ** BETA;

/** Tokens needed to reach `loss`; infinite if the model is too small. */
export function tokensFor(parameters: number, loss: number): number {
  const left = loss - E - A / parameters ** ALPHA;
  return left <= 0 ? Number.POSITIVE_INFINITY : (B / left) ** (1 / BETA);
}

/**
 * Gaps at 1, 2, 4, 8 and 16 islands of a small and of a large model. Up to 8: Scaling laws for DiLoCo (arXiv 2503.09799, finding 4),
 * 35 M and 2.4 B, H 30. 16: MuLoCo (arXiv 2505.23725), its AdamW runs of 150 M and 3.1 B, H 30.
 */
const SMALL = { parameters: 35e6, gaps: [-0.001, 0.007, 0.02, 0.039, 0.053] } as const;
const LARGE = { parameters: 2.4e9, gaps: [-0.004, -0.001, 0.003, 0.011, 0.033] } as const;
/** Gaps of LoRA on a tiny base at 1, 2, 4 and 8 islands, against one tuned island (`npm run bench scaling`). */
const LORA_GAPS = [0, 0.0013, 0.0033, 0.007];
/** Uncertainty of the gap per doubling of islands. At 16, AdamW and Muon differ by ±2 points (arXiv 2505.23725). */
const UNCERTAINTY_PER_DOUBLING = 0.005;

function gapOfIslands(parameters: number, islands: number, isLora: boolean): number {
  const doublings = Math.log2(islands);
  const at = (gaps: readonly number[]): number => {
    // Beyond the measured islands, extrapolate the last slope.
    const before = Math.min(Math.floor(doublings), gaps.length - 2);
    return gaps[before]! + (doublings - before) * (gaps[before + 1]! - gaps[before]!);
  };
  if (isLora) return at(LORA_GAPS);
  const size = Math.log(parameters / SMALL.parameters) / Math.log(LARGE.parameters / SMALL.parameters);
  const share = Math.min(1, Math.max(0, size));
  return (1 - share) * at(SMALL.gaps) + share * at(LARGE.gaps);
}

/** Loss gap per codec, measured with four islands over 400 steps. */
const CODEC_GAPS = { f32: 0, f16: 0, bf16: 0.001, int8: 0.001, int4: 0.002, e3m0: 0.004, int2: 0.015, sign: 0.062 };

export const isKnownCodec = (name: string): name is keyof typeof CODEC_GAPS => Object.hasOwn(CODEC_GAPS, name);

/**
 * Loss gap per doubling of H above the default. Minimum: 0, measured in runs of 6,400 steps with 32 sequences. Maximum:
 * 4 %, measured in runs of 400 steps. Likely: from DiLoCoX's 3.1 % at 107 B parameters, with H = 125 where the default
 * is 32 (arXiv 2506.21263, table 1).
 */
const H_DOUBLING: Gap = { least: 0, likely: 0.015, most: 0.04 };

/**
 * Decoupled merging matched synchronous rounds in our measurements. A one-round delay raised DiLoCoX's loss from 4.15
 * to 4.20 (its table 1).
 */
const KIND_GAPS = { rounds: 0, decoupled: 0, delayed: 0.012 };

/** @param innerStepFactor H ÷ the default H */
export function gapOf(
  parameters: number,
  islands: number,
  innerStepFactor: number,
  { codec, kind }: Pick<Exchange, 'codec' | 'kind'>,
  isLora = false,
): Gap {
  if (kind === 'alone') return { least: 0, likely: 0, most: 0 };
  const known = gapOfIslands(parameters, islands, isLora) + CODEC_GAPS[codec] + KIND_GAPS[kind];
  const uncertainty = UNCERTAINTY_PER_DOUBLING * Math.log2(islands);
  const doublings = Math.max(0, Math.log2(innerStepFactor));
  return {
    least: known - uncertainty + doublings * H_DOUBLING.least,
    likely: known + doublings * H_DOUBLING.likely,
    most: known + uncertainty + doublings * H_DOUBLING.most,
  };
}
