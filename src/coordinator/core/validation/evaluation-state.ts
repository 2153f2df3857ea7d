import type { BaseStorage } from '../../../exchange/protocol/base-storage.ts';
import type { ScoreSum } from '../../../exchange/protocol/secure-sum.ts';
import type { SiteMetrics } from '../../../exchange/protocol/site-metrics.ts';

/** The state of a validation in progress, as plain JSON. The logic is in `evaluation.ts`. */

export interface Evaluation {
  readonly id: number;
  readonly label: 'before' | 'during' | 'after';
  /** The run's merge count when the evaluation started, which identifies the model being evaluated. */
  readonly merges: number;
  readonly runStep: number;
  readonly parts: readonly EvaluationPart[];
  /** The deadline, after which the evaluation is abandoned. Each answer renews it. */
  readonly untilMs: number;
  /** The earliest time at which the evaluation's timeouts must be checked again; 0 to check at once. */
  readonly nextLookMs: number;
  /** A merge has happened since the start: pending requests may still be answered, but no new ones are sent. */
  readonly isPast?: true;
  /** Islands that reported a loss that is not finite, or too large to be a result. */
  readonly overflowed?: readonly string[];
  /** The results of those among them that are sites with a finite loss. The mean over all sites includes them. */
  readonly outsized?: readonly PartAnswer[];
  /** With masked scores: the request, and the sum of the answers so far. Those in `parts` are empty. */
  readonly masked?: { readonly sum: ScoreSum; readonly total?: string };
}

export interface EvaluationPart {
  readonly wanted: number;
  readonly asked: readonly EvaluationRequest[];
  readonly answers: readonly PartAnswer[];
  /** Islands that are not asked again, because they timed out or gave an impossible result. */
  readonly passed: readonly string[];
}

export interface EvaluationRequest {
  readonly island: string;
  readonly sinceMs: number;
  readonly untilMs: number;
  /** This request's position among the parts assigned to the island. A later position gets a longer timeout. */
  readonly nth: number;
}

/** A request that an island has not answered in time. It is kept to measure a late answer. */
export interface TimedOutRequest extends Pick<EvaluationRequest, 'sinceMs' | 'nth'> {
  readonly evaluation: number;
  readonly part: number;
}

export interface PartAnswer {
  readonly island: string;
  readonly lossSum: number;
  readonly tokens: number;
  /** Correctly classified examples; null if the task has no accuracy. */
  readonly correct: number | null;
  /** A federation site's totals, in the final validation. */
  readonly metrics?: SiteMetrics;
  readonly base?: BaseStorage;
}

/** Present if unconfirmed outliers were clamped, so that the validation loss is not the plain weighted mean. */
export interface LimitedLoss {
  readonly parts: number;
  readonly unlimitedLoss: number;
}
