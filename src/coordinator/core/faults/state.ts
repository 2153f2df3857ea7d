/** The state of fault handling, as plain JSON. Checkpoints store it. `index.ts` states the rule. */

/** Settings of a run whose islands other people start, so that a fault can be one island's. */
export interface OpenRunSettings {
  /** The run's name, for the command that readmits an island. */
  readonly name?: string;
  /** Whether further islands may come, although the run has had only one, because it is public. */
  readonly expectsOthers: boolean;
  /** Whether each island's own program validates, possibly on data of its own. */
  readonly hasOwnValidation: boolean;
  /** Whether islands with files of their own are refused. */
  readonly refusesLocalData?: boolean;
}

/** A merged model and its validation result. */
export interface ValidatedModel {
  /** The run's merge count, which identifies the model. */
  readonly merges: number;
  readonly runStep: number;
  readonly loss: number;
  readonly accuracy: number | null;
  /** The loss of each source of a data mixture. */
  readonly sourceLosses?: Readonly<Record<string, number>>;
  /** The first islands that have measured it; empty if the host has, and absent if an earlier version saved it. */
  readonly evaluators?: readonly string[];
}

/** One evaluator's summed loss and its number of tokens or examples, by part of the validation set. */
export type PartLosses = Readonly<Record<number, readonly [lossSum: number, tokens: number]>>;

/** An evaluator's own results. They are never compared with another evaluator's. */
export interface Score {
  /** Its result for the baseline, or else for the first later model that it has measured. */
  readonly before: { readonly merges: number; readonly loss: number; readonly parts: PartLosses };
  /** With `checkpoints.keepBest`: the loss that it would have measured for a baseline that it has missed. */
  readonly missed?: Pick<ValidatedModel, 'merges' | 'loss'> | undefined;
  readonly first: Pick<ValidatedModel, 'loss' | 'accuracy'>;
  readonly lowest: Pick<ValidatedModel, 'merges' | 'runStep' | 'loss' | 'accuracy'>;
  readonly last: Pick<ValidatedModel, 'merges' | 'runStep' | 'loss' | 'accuracy'>;
  /** The merge count of the last model in which it has found no clear rise. */
  readonly passedMerges: number;
  readonly highest: Pick<ValidatedModel, 'runStep' | 'loss'>;
  /** Its last two training losses, and that at `lowest`, divided by `scale` to fit its validation loss. */
  readonly training?:
    | { readonly losses: readonly number[]; readonly atLowest?: number | undefined; readonly scale: number }
    | undefined;
}

/** An island's track record. */
export interface Conduct {
  /** The number of islands that joined before it. */
  readonly joinIndex: number;
  /** While it is gone: the number of islands that had joined when it left. */
  readonly leaveIndex?: number | undefined;
  /** It joined during training, and has yet to deliver an update in time. Nothing waits for it. */
  readonly isNewcomer?: boolean;
  /** The run's merge counts after its first and its latest merged update. */
  readonly merges?: readonly [first: number, last: number];
  readonly score?: Score | undefined;
  /** The merge count of a model in which it found no finite loss, while it had no score to compare that with. */
  readonly overflowMerges?: number;
  /** The model that it was asked to measure on arrival. */
  readonly arrival?: Pick<ValidatedModel, 'merges' | 'runStep'> | undefined;
  /** It has left because its training was not finite. */
  readonly hasFailed?: true;
  /** The number of its updates that exceeded the norm limit, and of those that were clipped to `outer.normBound`. */
  readonly skipped?: number;
  readonly clipped?: number;
}

export interface Suspension {
  readonly key: string;
  readonly invitation: string | null;
  /** A clause about the island, such as "after its updates, the loss was not finite". */
  readonly reason: string;
  /** The run's step, its merge count and its number of islands at the time. */
  readonly runStep: number;
  readonly merges: number;
  readonly joinedIslands: number;
  /** No other island was training, so none has shown that the run's settings work. */
  readonly wasAlone?: boolean;
  /** The step at which the probation of later islands on its invitation ends. */
  readonly probationStep?: number;
  /** Until that step, no new island may join with the invitation. */
  readonly closesInvitation?: true;
}

/** One trial in the search for the cause of a spike: only `group` is merged, until the run is past the spike. */
export interface Isolation {
  readonly group: readonly string[];
  /** The islands of the next trial. */
  readonly rest: readonly string[];
  /** The merge count and the step at which the trial began, and its length. */
  readonly merges: number;
  readonly runStep: number;
  readonly steps: number;
  /** Other islands were merged too, while none of the group was there. */
  readonly isMixed?: boolean;
  /** Whether an earlier trial has passed. */
  readonly hasPassed?: boolean;
  /** The island that has failed alone. It is suspended if this trial passes. */
  readonly failed?: { readonly island: string; readonly symptom: string };
  /** Separate groups have failed, so the run's settings or data are at fault. */
  readonly isShared?: boolean;
}

/**
 * `island`: it is suspended. `open`: the run tries again to find the cause. `hidden`: a secure sum hides the cause.
 * `run`: no single island is the cause.
 */
export type Blame = 'island' | 'open' | 'hidden' | 'run';

export interface Divergence {
  readonly runStep: number;
  /** The validation loss; null if it or the training loss was not finite, or too large to be a result. */
  readonly loss: number | null;
}

export interface DivergenceWatch {
  /** The baseline: the last saved model that its evaluators found better than the one before. */
  readonly best?: ValidatedModel | undefined;
  /** An earlier baseline, while `best` rests on one new evaluator or a split vote, or is worse than the initial model. */
  readonly fallback?: ValidatedModel | undefined;
  /** With `checkpoints.keepBest`: the amount by which the loss of the last compared model exceeds the baseline's. */
  readonly excess?: Pick<ValidatedModel, 'merges' | 'loss'> | undefined;
  /** The host's results on a federation's reference validation set. */
  readonly hostScore?: Score | undefined;
  /** The consecutive validations with a spike, since it began or last made progress toward recovery. */
  readonly high?: { readonly sinceStep: number; readonly validations: number; readonly peak: number } | undefined;
  /** Islands that left because their own training was not finite, since the last validation without a spike. */
  readonly failedIslands?: readonly string[] | undefined;
  /** The run's merge count when the weights were last saved as a candidate for the baseline. */
  readonly savedMerges?: number | undefined;
  /** Set from the verdict until a resumed run recovers. Meanwhile the run's result is its baseline. */
  readonly diverged?: Divergence | undefined;
  /** Whether the verdict was reached in this session, and so ends it. */
  readonly isFatal?: boolean | undefined;
  /** The rollback that takes the place of that end (`recovery.ts`), and the cause of the spike. */
  readonly recovery?: 'running' | 'impossible' | undefined;
  readonly blame?: Blame | undefined;
  readonly isolation?: Isolation | undefined;
  /** After a divergence with a hidden cause, the run trains no further in this session. */
  readonly halt?: 'due' | 'begun' | undefined;
}

export type FaultEvent =
  | { readonly kind: 'readmitted'; readonly island: string }
  /** No weights are saved to which the run could return. Answers the effect `recover`. */
  | { readonly kind: 'recovery-impossible' }
  /** The host's result on the reference validation set; `loss` is null if it is not finite. Answers `validate-on-host`. */
  | ({
      readonly kind: 'host-validated';
      readonly loss: number | null;
      readonly accuracy: number | null;
    } & HostValidation);

export interface HostValidation extends Pick<ValidatedModel, 'merges' | 'runStep'> {
  readonly isFinal: boolean;
}

export type ConductRecord =
  | { readonly kind: 'suspension'; readonly island: string; readonly reason: string }
  | { readonly kind: 'readmission'; readonly island: string; readonly reason: string };

export interface NormSample {
  readonly island: string;
  /** The L2 norm of the island's update, as measured by the coordinator. */
  readonly length: number;
  readonly steps: number;
  /** Measured training speed (`claims.ts`); null if unknown. */
  readonly stepsPerMs?: number | null;
  /** Self-reported throughput; 0 if not reported. */
  readonly claimedTokensPerS?: number;
}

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

/** `mergedSteps` is the count after the rollback. */
export type RollbackRecord = { readonly kind: 'rollback'; readonly mergedSteps?: number } & Pick<
  Rollback,
  'fromStep' | 'toStep' | 'reason' | 'skippedSteps'
>;

export type VerificationEvent =
  /** The next merges may hold unverified work. */
  | { readonly kind: 'verification-due' }
  /** Every check has its verdict. Answers the effect `verify`. */
  | { readonly kind: 'verified' };
