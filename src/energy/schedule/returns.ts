/**
 * Diminishing returns of training on several islands at once, after McCandlish et al. (arXiv 1812.06162): steps on a
 * batch B make progress in proportion to B / (B + critical batch size). Progress is counted in the tokens that one
 * island alone would need for the same loss.
 */

/**
 * The critical batch size per token of progress, fitted to the efficiency of 2, 4 and 8 islands that pretrain a small
 * model (`npm run bench scaling`). It is within 2 points of each.
 */
const CRITICAL_SHARE = 0.025;
/**
 * This value makes four islands 62.5 % efficient with LoRA. On a tiny model, `npm run bench scaling` measures more in a
 * short run, and less in a longer one. It is too optimistic for a job that is not elastic.
 */
export const LORA_CRITICAL_ISLANDS = 4;
/**
 * The measured runs end here. Beyond, growth with the square root is assumed: the critical batch size depends on the
 * amount of data, and hardly on the model's size (Zhang et al., arXiv 2410.21676).
 */
const MEASURED_TOKENS = 5e6;

/** The critical batch size after `progressTokens`, as a number of islands. */
export function criticalIslands(progressTokens: number, tokensPerStep: number, isLora = false): number {
  if (isLora) return LORA_CRITICAL_ISLANDS;
  const tokens = Math.min(progressTokens, Math.sqrt(progressTokens * MEASURED_TOKENS));
  return (CRITICAL_SHARE * tokens) / tokensPerStep;
}

/** Progress per time relative to one island. `islands` may be fractional, for islands at reduced power. */
export const speedupOf = (islands: number, critical: number): number =>
  islands <= 1 ? islands : (islands * (1 + critical)) / (islands + critical);
