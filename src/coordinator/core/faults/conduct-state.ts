/** What an open run knows about faulty islands, as plain JSON. `suspension.ts` states the rule. */

/** Settings of a run whose islands other people start, and which therefore blames islands for faults. */
export interface OpenRunSettings {
  /** The run's name, for the command that readmits an island. */
  readonly name?: string;
  /** Whether further islands may come, although the run has had only one, because it is public. */
  readonly expectsOthers: boolean;
  /** Whether each island's own program validates, possibly on data of its own. */
  readonly hasOwnValidation: boolean;
  /** Whether islands with files of their own are refused. */
  readonly refusesLocalData?: boolean;
  /** The learning rate relative to its maximum, at the start of equal parts of the run. Absent if it is unknown. */
  readonly rateDecay?: readonly number[];
}

/** An island's track record. */
export interface Conduct {
  /** The number of islands that joined before it. */
  readonly joinIndex: number;
  /** While it is gone: the number of islands that had joined when it left. */
  readonly leaveIndex?: number | undefined;
  /** It joined during training, and has yet to deliver an update in time. Nothing waits for it. */
  readonly isNewcomer?: boolean;
  /** Its updates have led to a new best model. */
  readonly isProven?: boolean;
  /** Its recent faults. Each merged update cancels one. */
  readonly strikes?: number;
  /** How its process's validation results compare with other islands'; absent before the first. */
  readonly results?: 'plausible' | 'confirmed' | 'doubted' | undefined;
  /** The merge count at which another island last reproduced its result. That confirms its results up to then. */
  readonly confirmedMerges?: number;
  /** The lowest result of the validations that it took part in. */
  readonly minLoss?: number;
  /** The last best model that a site has measured, and its loss divided by that model's index (`site-losses.ts`). */
  readonly link?: { readonly merges: number; readonly scale: number } | undefined;
  /** A site's first loss after the best model of this merge count, and whether a later one was lower. */
  readonly sinceBest?: { readonly merges: number; readonly loss: number; readonly hasGained: boolean };
  /** A site's latest validation loss. */
  readonly lastLoss?: number;
  /** Its training loss after a round on the initial model. */
  readonly firstTrainingLoss?: number;
}

export interface Suspension {
  readonly key: string;
  readonly invitation: string | null;
  readonly cause: 'updates' | 'divergence' | 'not-finite' | 'validation';
  /** A clause about the island, such as "its training loss was not finite". */
  readonly reason: string;
  /** The run's step, its merge count and its number of islands at the time. */
  readonly runStep: number;
  readonly merges: number;
  readonly joinedIslands: number;
  /** No other island was training, so none has shown that the run's settings work. */
  readonly wasAlone?: boolean;
}

/** The islands that join on these invitations from `fromIndex` on wait until `age` reaches `length`. */
export interface Probation {
  readonly invitations: readonly string[];
  readonly fromIndex: number;
  readonly length: number;
  readonly age: number;
  /** The run's merge count when `age` last changed. */
  readonly merges: number;
}

export type ConductEvent = { readonly kind: 'readmitted'; readonly island: string };

export type ConductRecord =
  | { readonly kind: 'suspension'; readonly island: string; readonly reason: string }
  | { readonly kind: 'readmission'; readonly island: string; readonly reason: string };

/** The cosine similarity of an update with earlier ones of the same merge, by island. */
export type Cosines = Readonly<Record<string, number>>;
