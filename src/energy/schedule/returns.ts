/**
 * Diminishing returns of training on several islands at once, after McCandlish et al. (arXiv 1812.06162): steps on a
 * batch B make progress in proportion to B / (B + critical batch size). Progress is counted in the tokens that one
 * island alone would need for the same loss.
 */

/**
 * The critical batch size per token of progress, fitted to runs of 1 to 16 islands of a new 0.14 M-parameter model
 * (`npm run bench quality`). It predicts their steps to equal loss within 16 %.
 */
const CRITICAL_SHARE = 0.0135;
/** The same for LoRA on that model, with 2 and 4 islands (`npm run bench energy -- --only lora-efficiency`). */
const LORA_CRITICAL_SHARE = 0.0008;
/**
 * The measured runs end here. Beyond, growth with the square root is assumed: the critical batch size depends on the
 * amount of data, and hardly on the model's size (Zhang et al., arXiv 2410.21676).
 */
const MEASURED_TOKENS = 5e6;

/** The critical batch size after `progressTokens`, as a number of islands. */
export function criticalIslands(progressTokens: number, tokensPerStep: number, isLora = false): number {
  const tokens = Math.min(progressTokens, Math.sqrt(progressTokens * MEASURED_TOKENS));
  return ((isLora ? LORA_CRITICAL_SHARE : CRITICAL_SHARE) * tokens) / tokensPerStep;
}

/** Progress per time relative to one island. `islands` may be fractional, for islands at reduced power. */
export const speedupOf = (islands: number, critical: number): number =>
  islands <= 1 ? islands : (islands * (1 + critical)) / (islands + critical);
