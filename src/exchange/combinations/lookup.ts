/** Finds the rows of `conflicts.ts` that apply to a run, and words them as errors and notices. */

import { HelioError } from '../../util/errors.ts';
import type { Job } from '../protocol/run-file/run-file.ts';
import { CONFLICTS, type Conflict } from './conflicts.ts';
import { type CircumstanceId, FEATURES, type Feature, type FeatureId } from './features.ts';

/** A row of the table that applies to a run. Its texts name the run's own settings. */
export interface FoundConflict extends Omit<Conflict, 'others'> {
  readonly other: FeatureId;
}

/** The conflicts among the features of a run and the given circumstances, in the order of the table. */
export function conflictsOf(job: Job, circumstances: readonly CircumstanceId[] = []): readonly FoundConflict[] {
  const settingOf = (id: FeatureId): string | number | boolean => {
    const feature = FEATURES[id];
    return 'valueIn' in feature ? feature.valueIn(job) : circumstances.includes(id as CircumstanceId);
  };
  return CONFLICTS.flatMap(({ others, ...conflict }) => {
    const other = settingOf(conflict.feature) === false ? undefined : others.find((id) => settingOf(id) !== false);
    if (other === undefined || settingOf(other) === conflict.exceptWith) return [];
    if (conflict.exceptFor !== undefined && settingOf(conflict.exceptFor) !== false) return [];
    const fill = (text: string): string => withSetting(text, FEATURES[other], settingOf(other));
    return [{ ...conflict, other, reason: fill(conflict.reason), remedy: fill(conflict.remedy) }];
  });
}

/** Fills in the placeholders of a reason or remedy. @param value true if the key alone describes the setting */
export function withSetting(text: string, feature: Feature, value: string | number | boolean): string {
  const key = 'key' in feature ? feature.key : feature.name;
  return text
    .replaceAll('{setting is}', `${key} is ${value === true ? 'set' : value}`)
    .replaceAll('{setting}', value === true ? key : `${key} ${value}`)
    .replaceAll('{value}', value === true ? 'listed here' : String(value))
    .replaceAll('{key}', key);
}

/** A clause as a sentence. A run-file key at its start keeps its case. */
export const asSentence = (clause: string): string =>
  `${/^[a-z'-]+[ ,:]/.test(clause) ? clause[0]!.toUpperCase() + clause.slice(1) : clause}.`;

export const involves = ({ feature, other }: FoundConflict, id: FeatureId): boolean => feature === id || other === id;

/** The refusals that the table's callers enforce. */
export const refusalsOf = (job: Job, circumstances?: readonly CircumstanceId[]): readonly FoundConflict[] =>
  conflictsOf(job, circumstances).filter(
    ({ outcome, reportedIn }) => outcome === 'refused' && reportedIn === undefined,
  );

/** The first reason why a run, which is valid by itself, is refused in a circumstance. */
export const refusalIn = (circumstance: CircumstanceId, job: Job): FoundConflict | undefined =>
  refusalsOf(job, [circumstance]).find((conflict) => involves(conflict, circumstance));

export const refusalError = (code: HelioError['code'], { reason, remedy }: FoundConflict): HelioError =>
  new HelioError(code, asSentence(reason), remedy);

/** Why a feature is turned off or replaced in this run; undefined if it works. */
export const whyOff = (id: FeatureId, job: Job, circumstances?: readonly CircumstanceId[]): FoundConflict | undefined =>
  conflictsOf(job, circumstances).find(({ feature, outcome }) => feature === id && outcome !== 'refused');

/** The conflicts that turn a feature off or replace it, and that no other code reports: the first for each feature. */
export const restrictionsAmong = (conflicts: readonly FoundConflict[]): readonly FoundConflict[] =>
  conflicts
    .filter(({ outcome, reportedIn }) => outcome !== 'refused' && reportedIn === undefined)
    .filter((conflict, index, all) => all.findIndex(({ feature }) => feature === conflict.feature) === index);

/** The notice for a feature that is turned off or replaced. @param scope such as " for some islands" */
export function noticeOf({ feature, outcome, reason, remedy }: FoundConflict, scope = ''): string {
  const verb = outcome === 'off' ? 'is off' : 'is not used';
  return `${asSentence(`${FEATURES[feature].name} ${verb}${scope}: ${reason}`)} ${remedy}`.trimEnd();
}
