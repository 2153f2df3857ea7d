import type { FixedPoint } from './fixed-point.ts';

/** A run's secure aggregation settings, from which sites and coordinator derive the same fixed-point format. */
export interface SumRule {
  readonly secureAggregation: { readonly minSites: number; readonly range: number; readonly whole?: true | undefined };
  readonly differentialPrivacy?:
    | { readonly clip: number; readonly noise: number; readonly adaptiveClip?: true | undefined }
    | undefined;
}

/** Headroom for noise, in standard deviations. About one value in 10¹⁵ exceeds it. */
const DEVIATIONS = 8;

/** With differential privacy the range is the clipping norm, which also bounds every element. */
export function fixedPointOf({ secureAggregation, differentialPrivacy }: SumRule, sites: number): FixedPoint {
  const { minSites, range } = secureAggregation;
  if (differentialPrivacy === undefined) return { range, sites, headroom: 0 };
  const { clip, noise } = differentialPrivacy;
  return { range: clip, sites, headroom: DEVIATIONS * noise * Math.sqrt(Math.max(1, sites / minSites)) };
}
