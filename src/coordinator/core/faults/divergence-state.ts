import type { PersistentMap } from '../persistent-map.ts';
import type { Probation } from './conduct-state.ts';

/** The state of divergence detection, as plain JSON. `suspension.ts` lists the files that use it. */

/** A merged model and its validation result. */
export interface ValidatedModel {
  /** The run's merge count, which identifies the model. */
  readonly merges: number;
  readonly runStep: number;
  readonly loss: number;
  readonly accuracy: number | null;
  /** The loss of each source of a data mixture. */
  readonly sourceLosses?: Readonly<Record<string, number>>;
  /** The upper median of the evaluators' losses, which one island cannot lower. */
  readonly medianLoss: number;
  /** `medianLoss` and `minLoss` are on a federation's index (`site-losses.ts`), and `loss` compares with no other. */
  readonly isIndexed?: true;
  /** In a federation: the losses of the first sites that have measured it. */
  readonly siteLosses?: readonly (readonly [string, number])[];
  /** The lowest loss so far, if a later model that is nearly as good takes the place of the best. */
  readonly minLoss?: number | undefined;
  /** It replaces the best model whatever their losses (`setbacks.ts`). */
  readonly supersedes?: true;
  /** In an open run: the island that has measured the loss, if no other did. */
  readonly witness?: string | undefined;
  /** The results that had been withdrawn by then. This model replaces a better one that rests on them. */
  readonly refuted?: readonly RefutedResults[] | undefined;
}

/** An island's validations up to a merge count, which other islands have contradicted, and the steps that they cover. */
export interface RefutedResults {
  readonly island: string;
  readonly merges: number;
  readonly fromStep: number;
  readonly toStep: number;
}

/** A validation result, with what is needed to compare another with it. */
export interface Measurement extends Pick<ValidatedModel, 'merges' | 'loss' | 'witness'> {
  readonly trainingLoss?: number | undefined;
  /** How the evaluators held the base model. */
  readonly base?: string | undefined;
  /** Before `witness`, another island has measured the same model alone. */
  readonly isRepeated?: boolean;
}

/** An island's merges since the last good validation, as merge counts. */
export interface Unvalidated {
  readonly first: number;
  readonly last: number;
  /** One of its updates dwarfed the others of its merge. */
  readonly isDominant?: boolean;
  /** One of its merges had no other update. */
  readonly wasAlone?: boolean;
}

/** How a divergence began. */
export interface Onset {
  /** The islands that were merged between the last good validation and the first high one. */
  readonly suspects: readonly string[];
  /** The island that reported it, if no other did. */
  readonly witness?: string | undefined;
  /** Independent islands have already failed separately. */
  readonly isShared?: boolean;
}

/**
 * `island`: the cause is known. `open`: the run must try again to find it. `hidden`: a secure sum hides it. `run`: no
 * single island is the cause. `unchecked`: nobody is blamed, but nothing shows that the model is sound.
 */
export type Blame = 'island' | 'open' | 'hidden' | 'run' | 'unchecked';

/** The search for the cause of a divergence. It lasts until the run has got past it. */
export interface Inquiry {
  readonly suspects: readonly string[];
  readonly symptom: string;
  /** The number of islands that had joined by then. */
  readonly joinedIslands: number;
  /** The islands that the present attempt leaves out, and those that have trained well in it so far. */
  readonly benched: readonly string[];
  readonly passed: readonly string[];
  /** The step at which the attempt has succeeded, and the length of an attempt. */
  readonly untilStep: number;
  readonly attemptSteps: number;
  /** The suspects have diverged without the other islands, or those have succeeded without the suspects. */
  readonly isIsolated?: boolean;
  readonly hasControl?: boolean;
  /** Consecutive rollbacks that have cleared no suspect. */
  readonly stalls?: number;
  /** No single island is the cause. */
  readonly isShared?: boolean;
  /** The only witness against the suspect, which is suspended once that island has measured the restored model. */
  readonly accuser?: string | undefined;
}

export interface Divergence {
  readonly runStep: number;
  /** The validation loss; null if it or the training loss was not finite, or too large to be a result. */
  readonly loss: number | null;
}

export interface DivergenceWatch {
  /** The first validated model, and the one that a rollback returns to: the best so far, which may be unconfirmed. */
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
  // The remaining fields exist only in open runs.
  /** The best model from before the present `best.witness` began to validate alone. */
  readonly confirmed?: ValidatedModel | undefined;
  /** The last validation that counted, and a later one that did not. */
  readonly reference?: Measurement | undefined;
  readonly unconfirmed?: Measurement | undefined;
  readonly refuted?: readonly RefutedResults[] | undefined;
  /** The index of a federation's last validation, if it has one. */
  readonly lastIndex?: number | undefined;
  /** While all sites find the model clearly worse than the best: the number of islands that had joined when that began. */
  readonly harmedIslands?: number | undefined;
  /** The island that has last validated on taking over the run alone. */
  readonly loneIsland?: string | undefined;
  /** The last validation loss was clearly above the best. */
  readonly isWorse?: boolean | undefined;
  /** The merge count of a final model that is not the run's result, because an island may have damaged it. */
  readonly damagedMerges?: number | undefined;
  /** The training losses of recent updates. */
  readonly losses?: readonly { readonly island: string; readonly loss: number }[] | undefined;
  readonly unvalidated?: PersistentMap<Unvalidated> | undefined;
  /** Those of `failedIslands` that failed on a model that other islands had changed since its last validation. */
  readonly unexplained?: readonly string[] | undefined;
  readonly onset?: Onset | undefined;
  readonly inquiry?: Inquiry | undefined;
  readonly probation?: Probation | undefined;
  /** The rollbacks that have undone sound training since the run last advanced at its lowest loss. */
  readonly setbacks?: number | undefined;
  /** The step of the last model in which an established island has found no spike. */
  readonly soundStep?: number | undefined;
  /** After a divergence with a hidden cause, the run trains no further in this session. */
  readonly halt?: 'due' | 'begun' | undefined;
  /** The last result that two islands have measured. */
  readonly lastConfirmed?: Pick<ValidatedModel, 'runStep' | 'loss'> | undefined;
  /** Set during the rollback. */
  readonly blame?: Blame | undefined;
}
