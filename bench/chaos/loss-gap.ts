/** Compares the loss of a run under faults with that of an undisturbed run. */

export const MAX_LOSS_GAP_PERCENT = 1;
/** Runs of equal length differ by the last round's surplus. */
const MAX_TOKEN_GAP_PERCENT = 2;

interface Trained {
  readonly loss: number;
  readonly mergedTokens: number;
}

export interface LossGap {
  readonly percent: number;
  /** Null if a difference in merged tokens could explain the verdict. */
  readonly isMet: boolean | null;
  readonly caveat?: string;
}

/** More tokens lower the loss, so they void a met target but not a missed one. The reverse holds for fewer tokens. */
export function lossGap(run: Trained, baseline: Trained): LossGap {
  const percent = 100 * (run.loss / baseline.loss - 1);
  const isMet = percent <= MAX_LOSS_GAP_PERCENT;
  const surplus = 100 * (run.mergedTokens / baseline.mergedTokens - 1);
  if (Math.abs(surplus) <= MAX_TOKEN_GAP_PERCENT) return { percent, isMet };
  const tokens = `${Math.abs(surplus).toFixed(0)} % ${surplus > 0 ? 'more' : 'fewer'} merged tokens than the baseline`;
  return isMet === surplus > 0
    ? { percent, isMet: null, caveat: `not comparable: ${tokens}` }
    : { percent, isMet, caveat: `despite ${tokens}` };
}
