import { clusterLoss } from './loss.ts';
import type { ModelSize } from './model-size.ts';

/** Whether the scaling law of `loss.ts` applies to a model size and a number of tokens. */

/** The training runs that the law was fitted to (Hoffmann et al., arXiv 2203.15556, abstract). */
export const FITTED = { parameters: [70e6, 16e9], tokens: [5e9, 500e9] } as const;

/** The law's power terms grow without bound towards small sizes, so it is not used more than this factor below its range. */
const MAX_FACTOR_BELOW = 10;

/** `extrapolated`: a loss may be shown, with a warning. `unusable`: no loss may be shown. */
export type LossRange = 'fitted' | 'extrapolated' | 'unusable';

export const isTooSmallForLaw = (parameters: number): boolean => parameters < FITTED.parameters[0] / MAX_FACTOR_BELOW;

export function lossRangeOf({ parameters, vocabularySize }: ModelSize, tokens: number): LossRange {
  if (isTooSmallForLaw(parameters) || tokens < FITTED.tokens[0] / MAX_FACTOR_BELOW) return 'unusable';
  // No trained model is worse than uniform guessing.
  if (vocabularySize !== undefined && clusterLoss(parameters, tokens) >= Math.log(vocabularySize)) return 'unusable';
  const within = (value: number, [min, max]: readonly [number, number]): boolean => value >= min && value <= max;
  return within(parameters, FITTED.parameters) && within(tokens, FITTED.tokens) ? 'fitted' : 'extrapolated';
}
