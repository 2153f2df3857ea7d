/** The state and events of a run that merges unverified work, as plain JSON. The logic is in `rollback.ts`. */

/** due: unverified work was merged. running: training has ended, and the run waits for the verdicts. */
export type VerificationStage = 'due' | 'running';

/** A return to a restore point, after a proven cheat or a loss spike. */
export interface Rollback {
  readonly fromStep: number;
  readonly toStep: number;
  readonly reason: string;
  /** The run's merge count at the restore point, and after the rollback. The models in between are discarded. */
  readonly keptMerges: number;
  readonly merges: number;
  /** Set after a loss spike: the batches that are not trained again. */
  readonly skippedSteps?: number;
}

export type RollbackRecord = { readonly kind: 'rollback' } & Pick<
  Rollback,
  'fromStep' | 'toStep' | 'reason' | 'skippedSteps'
>;

export type VerificationEvent =
  /** The next merges may hold unverified work. */
  | { readonly kind: 'verification-due' }
  /** Every check has its verdict. Answers the effect `verify`. */
  | { readonly kind: 'verified' }
  /** No weights are saved to which the run could return. Answers the effect `recover`. */
  | { readonly kind: 'recovery-impossible' };
