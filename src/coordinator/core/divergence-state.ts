/** The state of divergence detection, as plain JSON. The logic is in `divergence.ts`. */

/** A merged model and its validation result. */
export interface ValidatedModel {
  /** The run's merge count, which identifies the model. */
  readonly merges: number;
  readonly runStep: number;
  readonly loss: number;
  readonly accuracy: number | null;
  /** Of a data mixture: by source. */
  readonly sourceLosses?: Readonly<Record<string, number>>;
  /** The upper median of the evaluators' losses, which one island cannot lower. */
  readonly medianLoss: number;
}

export interface Divergence {
  readonly runStep: number;
  /** The validation loss; null if it or the training loss was not finite, or too large to be a result. */
  readonly loss: number | null;
}

export interface DivergenceWatch {
  /** The first validated model, and the best so far. */
  readonly first?: ValidatedModel | undefined;
  readonly best?: ValidatedModel | undefined;
  /** The islands' median training loss at the previous validation. */
  readonly trainingLoss?: number | undefined;
  /** The consecutive validations with a high loss, since it became high or last made progress toward recovery. */
  readonly high?: { readonly sinceStep: number; readonly validations: number; readonly peak: number } | undefined;
  /** Islands that left because their own training was not finite, since the last good validation. */
  readonly failedIslands?: readonly string[] | undefined;
  /** The run's merge count when the weights were last saved as a candidate for the best model. */
  readonly savedMerges?: number | undefined;
  /** Set from the verdict until a resumed run recovers. Meanwhile the run's result is its best saved model. */
  readonly diverged?: Divergence | undefined;
  /** Whether the verdict was reached in this session, and so ends it. */
  readonly isFatal?: boolean | undefined;
  /** The rollback that takes the place of that end (`spike-recovery.ts`). */
  readonly recovery?: 'running' | 'impossible' | undefined;
}
