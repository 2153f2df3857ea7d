import type { OuterSettings } from '../../exchange/outer/settings.ts';
import { chooseSettings } from '../../exchange/outer/strategies.ts';
import { clusterLoss, gapOf, isKnownCodec, tokensFor } from './loss.ts';
import type { ModelSize } from './model-size.ts';

/** Range of model sizes and token counts that the Chinchilla scaling law was fitted to (arXiv 2203.15556, abstract). */
export const FITTED = { parameters: [70e6, 16e9], tokens: [5e9, 500e9] } as const;

/** The scaling law diverges at small sizes, so it is not used more than this factor below its fitted range. */
const MAX_FACTOR_BELOW = 10;

/** `extrapolated`: a loss may be shown, with a warning. `unusable`: no loss may be shown. */
export type LossRange = 'fitted' | 'extrapolated' | 'unusable';

export const isTooSmallForLaw = (parameters: number): boolean => parameters < FITTED.parameters[0] / MAX_FACTOR_BELOW;

export function lossRangeOf({ parameters, vocabularySize, adapter }: ModelSize, tokens: number): LossRange {
  // The law describes pretraining.
  if (adapter !== undefined) return 'unusable';
  if (isTooSmallForLaw(parameters) || tokens < FITTED.tokens[0] / MAX_FACTOR_BELOW) return 'unusable';
  // No trained model is worse than uniform guessing.
  if (vocabularySize !== undefined && clusterLoss(parameters, tokens) >= Math.log(vocabularySize)) return 'unusable';
  const within = (value: number, [min, max]: readonly [number, number]): boolean => value >= min && value <= max;
  return within(parameters, FITTED.parameters) && within(tokens, FITTED.tokens) ? 'fitted' : 'extrapolated';
}

/** Tokens that one synchronous cluster would need to reach the same loss as the islands. */
export interface EffectiveTokens {
  readonly least: number;
  readonly likely: number;
  readonly most: number;
  /** Present where the model or the tokens are outside the range that the scaling law was fitted to. */
  readonly extrapolated?: true;
}

/** No published results cover more islands per merge. */
const MAX_ISLANDS = 16;

/**
 * Estimates effective tokens from the measured loss gaps in `loss.ts`.
 *
 * @param run `islands` is the number of islands per merge
 * @returns undefined outside the measured range: more than 16 islands, or an unmeasured codec
 */
export function effectiveTokens(
  parameters: number,
  tokens: number,
  run: { readonly islands: number; readonly steps: number; readonly outer: OuterSettings },
): EffectiveTokens | undefined {
  const { islands, steps, outer } = run;
  const { upCodec: codec, innerSteps } = outer;
  if (tokens === 0 || islands > MAX_ISLANDS || !isKnownCodec(codec)) return undefined;
  if (innerSteps === 1) return { least: tokens, likely: tokens, most: tokens };
  const kind = outer.oneStepDelay ? 'delayed' : outer.overlapSteps > 0 ? 'decoupled' : 'rounds';
  const rule = chooseSettings({ islands, steps, inner: 'muon' }).innerSteps;
  const gap = gapOf(parameters, islands, innerSteps / rule, { codec, kind });
  const loss = clusterLoss(parameters, tokens);
  // Clamp the fitted curve: distributed islands never learn more per token than one synchronous cluster.
  const worth = (share: number): number => Math.min(tokens, tokensFor(parameters, loss * (1 + Math.max(0, share))));
  const range = lossRangeOf({ parameters }, tokens) === 'fitted' ? {} : ({ extrapolated: true } as const);
  return { least: worth(gap.most), likely: worth(gap.likely), most: worth(gap.least), ...range };
}
