/**
 * The ways in which a run can depart from synchronous rounds, where all islands start from the same whole model, train,
 * upload, and wait for the merge. A feature that needs such rounds names the properties that it cannot tolerate.
 */

/** The outer settings that shape a round. `settings.ts` documents each. */
export interface RoundSettings {
  readonly fragments: number;
  readonly pull: 'present' | 'due';
  readonly maxStaleness: number;
  readonly overlapSteps: number;
  readonly exactOverlap: boolean;
  readonly carryOver: boolean;
  readonly oneStepDelay: boolean;
  readonly localShare: number;
}

/** The model is merged in fragments, at different steps. */
export const isFragmented = ({ fragments }: Pick<RoundSettings, 'fragments'>): boolean => fragments > 1;

/** A merge takes only the islands that have finished their inner steps, and only they receive its result. */
export const isAsynchronous = ({ pull }: Pick<RoundSettings, 'pull'>): boolean => pull === 'due';

/** The updates in one merge may start from different versions. */
export const acceptsStaleUpdates = ({ maxStaleness }: Pick<RoundSettings, 'maxStaleness'>): boolean => maxStaleness > 0;

const UNMERGED_PROGRESS_KEYS = ['carryOver', 'exactOverlap', 'oneStepDelay'] as const;
type UnmergedProgressKey = (typeof UNMERGED_PROGRESS_KEYS)[number];

/** The first setting that causes {@link keepsUnmergedProgress}, for messages. */
export const unmergedProgressSetting = (
  outer: Pick<RoundSettings, UnmergedProgressKey>,
): UnmergedProgressKey | undefined => UNMERGED_PROGRESS_KEYS.find((key) => outer[key]);

/** The steps that an island takes between its upload and the merged result count toward its next update. */
export const keepsUnmergedProgress = (outer: Pick<RoundSettings, UnmergedProgressKey>): boolean =>
  unmergedProgressSetting(outer) !== undefined;

/** Islands are configured to train while a merge is under way. `adaptiveOverlap` decides per island, and is not counted. */
export const overlapsMerges = (outer: Pick<RoundSettings, UnmergedProgressKey | 'overlapSteps'>): boolean =>
  outer.overlapSteps > 0 || keepsUnmergedProgress(outer);

/** An island's next update depends on its own earlier trajectory, and not only on the merged parameters. */
export const keepsLocalParameters = (outer: Pick<RoundSettings, UnmergedProgressKey | 'localShare'>): boolean =>
  outer.localShare > 0 || keepsUnmergedProgress(outer);

/** Islands upload the whole model together, and wait for the result. */
export const isSynchronous = (outer: Omit<RoundSettings, 'maxStaleness' | 'localShare'>): boolean =>
  !isFragmented(outer) && !isAsynchronous(outer) && !overlapsMerges(outer);
