import { allIslands } from '../membership/roster.ts';
import {
  emptyMap,
  entriesOf,
  entryOf,
  has,
  keysOf,
  mapFrom,
  type PersistentMap,
  withEntries,
} from '../persistent-map.ts';
import { trainingIslands } from '../schedule/schedule.ts';
import { type Island, type MergedUpdate, runStepOf } from '../state.ts';
import type { Transition } from '../transition.ts';
import type { Suspension } from './conduct-state.ts';
import type { Blame, Inquiry, Onset, Unvalidated } from './divergence-state.ts';
import type { NormSample } from './norm-outliers.ts';
import { mustWait } from './probation.ts';
import {
  blamesIslands,
  changeConduct,
  changeWatch,
  conductOf,
  hidesUpdates,
  isProven,
  mayBeRenamed,
  readmit,
  strike,
  suspend,
  suspensionOf,
  suspensionsOf,
  watchOf,
} from './suspension.ts';

/**
 * Finds the island that has made a run diverge. The suspects are the islands that were merged between the last good
 * validation and the first high one. One is blamed only if it was alone in that time, or its update dwarfed the others.
 * Otherwise the run isolates the cause after each rollback, by leaving out half of the suspects (group testing). The
 * divergence is the run's own if it happens to independent islands separately.
 */

/** An update dominates its merge at this multiple of the largest other norm. */
const DOMINANT_FACTOR = 10;
/** After this many rollbacks that clear no suspect, the unproven ones are blamed, or else the run. */
const MAX_STALLS = 3;

const unvalidatedOf = (tx: Transition): PersistentMap<Unvalidated> => watchOf(tx).unvalidated ?? emptyMap;

/** Notes the islands of the merge that was just counted. @param earlier the fragment's norms before it */
export function noteMerge(tx: Transition, updates: readonly MergedUpdate[], earlier: readonly NormSample[]): void {
  if (tx.settings.open === undefined || tx.settings.divergence === undefined) return;
  const merged = updates.filter(({ weight }) => weight > 0);
  const [largest, second] = merged.toSorted((a, b) => (b.length ?? 0) - (a.length ?? 0));
  // Beside an island whose updates vanish, a sound one dominates every merge.
  const usual = earlier.find(({ island }) => island === largest?.island && isProven(tx, island));
  const otherNorm =
    second?.length === undefined ? undefined : second.length * Math.max(1, largest!.steps / second.steps);
  // An unusual site's first update dwarfs those of sites that have reached their optimum.
  const peer = earlier.find(({ island }) => island === second?.island && tx.settings.evaluation.own === true);
  const bound = DOMINANT_FACTOR * Math.max(otherNorm ?? Number.POSITIVE_INFINITY, usual?.peak ?? 0, peer?.peak ?? 0);
  const { merges } = tx.state;
  const known = unvalidatedOf(tx);
  const entries = merged.map(({ island, length = 0 }): [string, Unvalidated] => {
    const before = entryOf(known, island);
    const isDominant = before?.isDominant === true || length > bound;
    const wasAlone = before?.wasAlone === true || merged.length === 1;
    return [island, { first: before?.first ?? merges, last: merges, isDominant, wasAlone }];
  });
  changeWatch(tx, { unvalidated: withEntries(known, entries) });
  // When the island is alone again, it has another's updates to validate.
  const { loneIsland } = watchOf(tx);
  if (loneIsland !== undefined && merged.some(({ island }) => island !== loneIsland))
    changeWatch(tx, { loneIsland: undefined });
}

/** Makes an island a suspect although its merges have passed validations. */
export function reopenMerges(tx: Transition, island: string): void {
  const { last = 0 } = entryOf(unvalidatedOf(tx), island) ?? {};
  changeWatch(tx, { unvalidated: withEntries(unvalidatedOf(tx), [[island, { first: 0, last }]]) });
}

/** The islands whose updates are in the model of this merge count, and have passed no validation. */
export const suspectsAt = (tx: Transition, merges: number): readonly string[] =>
  entriesOf(unvalidatedOf(tx)).flatMap(([island, { first }]) => (first <= merges ? [island] : []));

/** Whether an island is suspended or banned. Its unvalidated updates then count as harmful, whatever the reason. */
const isConvicted = (tx: Transition, name: string): boolean =>
  suspensionOf(tx.state, name) !== undefined || has(tx.state.banned, tx.islandOf(name).key);

/** The suspect whose update dwarfed the others. Or the only unproven one, if it has trained alone. */
function likelyCulprit(tx: Transition, suspects: readonly string[]): string | undefined {
  const dominant = suspects.filter((name) => entryOf(unvalidatedOf(tx), name)?.isDominant === true);
  if (dominant.length === 1) return dominant[0];
  const [unproven, other] = suspects.filter((name) => !isProven(tx, name));
  if (unproven === undefined || other !== undefined || suspects.length === 1) return undefined;
  return entryOf(unvalidatedOf(tx), unproven)?.wasAlone === true ? unproven : undefined;
}

export const hasProven = (tx: Transition): boolean =>
  allIslands(tx.state.islands).some((island) => conductOf(island).isProven === true);

/**
 * Whether an island may train on files of its own, so that its low training loss is no sign of overfitting. Where the
 * run assigns no batches, only another island's progress can show that the run's data would do better.
 */
export function mayHaveLocalData(tx: Transition, name: string): boolean {
  if (tx.state.work !== undefined) return tx.islandOf(name).follows === undefined;
  const { refusesLocalData, hasOwnValidation } = tx.settings.open ?? {};
  // The user's own loop reads what it likes.
  return (refusesLocalData !== true || hasOwnValidation === true) && hasProven(tx);
}

/**
 * Whether a rise of the loss would have an obvious cause that a rollback undoes, so that the run need not wait for it to
 * pass.
 * @param isRuined the loss is far above the initial one, which no warm-up explains
 */
export const hasPrimeSuspect = (tx: Transition, suspects: readonly string[], isRuined: boolean): boolean =>
  blamesIslands(tx) &&
  tx.settings.divergence?.maxRollbacks !== undefined &&
  (suspects.some((name) => isConvicted(tx, name)) ||
    likelyCulprit(tx, suspects) !== undefined ||
    (loneNewcomers(tx).some((name) => suspects.includes(name)) && (isRuined || hasProven(tx))));

/** Whether all updates since the last good validation come from islands that are now suspended for them. */
export function holdsOnlyFaultyUpdates(tx: Transition): boolean {
  const unvalidated = unvalidatedOf(tx);
  if (unvalidated.size === 0 || unvalidated.size > (tx.state.suspended?.size ?? 0)) return false;
  return keysOf(unvalidated).every((name) => suspensionOf(tx.state, name) !== undefined);
}

/** The unproven islands that have trained alone since the last good validation. */
export const loneNewcomers = (tx: Transition): readonly string[] =>
  entriesOf(unvalidatedOf(tx)).flatMap(([name, { wasAlone }]) => (wasAlone && !isProven(tx, name) ? [name] : []));

/** Whether an unproven suspect may be an earlier one, or a suspended island, under a new name. */
export function hasRenamedSuspect(tx: Transition, merges: number): boolean {
  const suspects = suspectsAt(tx, merges);
  const unproven = suspects.filter((name) => !isProven(tx, name));
  const doubtful = [...suspects, ...suspensionsOf(tx.state).map(([name]) => name)].map((name) => tx.islandOf(name));
  const departed = doubtful.filter(({ status }) => status === 'gone');
  return unproven.some((name) => departed.some((each) => each.name !== name && mayBeRenamed(tx.islandOf(name), each)));
}

/** Clears the islands whose updates are in a model with a good loss. With `isBest`, they have proven themselves. */
export function acquit(tx: Transition, merges: number, isBest: boolean): readonly string[] {
  if (tx.settings.open === undefined) return [];
  const acquitted = suspectsAt(tx, merges);
  for (const name of isBest ? acquitted : []) if (!isProven(tx, name)) changeConduct(tx, name, { isProven: true });
  const later = entriesOf(unvalidatedOf(tx)).flatMap(([island, entry]) =>
    entry.last > merges
      ? [[island, entry.first > merges ? entry : { first: merges + 1, last: entry.last }] as const]
      : [],
  );
  changeWatch(tx, { unvalidated: mapFrom(later) });
  return acquitted;
}

/**
 * Whether two groups of islands have failed independently. An island that joined on a suspect's invitation after its
 * fault or departure may be the same machine. So may two newcomers on one invitation, who therefore cannot end a run
 * that other islands have trained well.
 */
function areIndependent(
  tx: Transition,
  earlier: Pick<Inquiry, 'suspects' | 'joinedIslands'>,
  later: readonly string[],
): boolean {
  const wasSound = hasProven(tx);
  const isNew = ({ name }: Island): boolean => wasSound && !isProven(tx, name);
  const mayBeSame = (one: Island, other: Island): boolean =>
    mayBeRenamed(one, other, earlier.joinedIslands) ||
    (one.invitation === other.invitation && (isNew(one) || isNew(other)));
  return later.every((one) => earlier.suspects.every((other) => !mayBeSame(tx.islandOf(one), tx.islandOf(other))));
}

/** The suspensions for this cause that the run has not trained past, and that no sound island has contradicted. */
const unresolved = (tx: Transition, cause: Suspension['cause']): readonly (readonly [string, Suspension])[] =>
  suspensionsOf(tx.state).filter(
    ([, each]) =>
      each.cause === cause &&
      (each.wasAlone === true || cause === 'not-finite') &&
      each.runStep >= (watchOf(tx).best?.runStep ?? 0),
  );

/** Whether independent islands have failed as these have, so that the run's settings are at fault. */
export function isSharedFault(tx: Transition, islands: readonly string[], cause: Suspension['cause']): boolean {
  if (watchOf(tx).inquiry?.isShared === true) return true;
  const earlier = unresolved(tx, cause).filter(([name]) => !islands.includes(name));
  const joinedIslands = earlier.reduce((min, [, each]) => Math.min(min, each.joinedIslands), Number.POSITIVE_INFINITY);
  return earlier.length > 0 && areIndependent(tx, { suspects: earlier.map(([name]) => name), joinedIslands }, islands);
}

const SHARED = 'other islands have diverged too, so the cause is not this island';
const NOT_FINITE = 'its training diverged to numbers that are not finite, from a model with a good validation loss';

/**
 * Blames an island whose training became non-finite on a sound model.
 * @returns whether an independent island has failed in the same way, so that the run's settings are at fault
 */
export function blameFailure(tx: Transition, island: string): boolean {
  if (isProven(tx, island)) strike(tx, island, 'not-finite', NOT_FINITE);
  else suspend(tx, island, 'not-finite', NOT_FINITE);
  if (suspensionOf(tx.state, island) === undefined || tx.state.islands.training.size > 0) return false;
  if (!isSharedFault(tx, [island], 'not-finite')) return false;
  for (const [name] of unresolved(tx, 'not-finite')) readmit(tx, name, SHARED);
  return true;
}

/**
 * Decides whose fault a divergence is, and which islands the next attempt leaves out.
 * @param symptom a clause such as "the loss was not finite"
 */
export function assignBlame(tx: Transition, { suspects, witness, isShared }: Onset, symptom: string): Blame {
  if (!blamesIslands(tx) || suspects.length === 0) return 'run';
  const { inquiry: before, best } = watchOf(tx);
  const runStep = runStepOf(tx.state);
  const open = (change: Partial<Inquiry>): void => {
    // Validating the restored model is no attempt.
    const attemptSteps = Math.max(1, runStep - (best?.runStep ?? 0));
    const attempt = { untilStep: (best?.runStep ?? 0) + attemptSteps, attemptSteps, passed: [] };
    const inquiry = { suspects, benched: [], joinedIslands: tx.state.islands.all.size, symptom, ...attempt, ...change };
    changeWatch(tx, { inquiry });
  };
  const convicted = suspects.filter((name) => isConvicted(tx, name));
  if (convicted.length > 0 && isShared !== true) {
    open({ suspects: convicted });
    return 'island';
  }
  const earlier = new Set(before?.suspects);
  const common = suspects.filter((name) => earlier.has(name));
  const likely = likelyCulprit(tx, suspects);
  const isRepeated =
    (before !== undefined && common.length === 0 && areIndependent(tx, before, suspects)) ||
    isSharedFault(tx, suspects, 'updates');
  const isStalled = (before?.stalls ?? 0) >= MAX_STALLS && suspects.length > 1;
  const unproven = common.filter((name) => !isProven(tx, name));
  if (isStalled && unproven.length > 0 && hasProven(tx)) {
    for (const name of unproven)
      suspend(tx, name, 'divergence', `after each of several merges with its updates, ${symptom}`);
    open({ suspects: unproven });
    return 'island';
  }
  if (isShared === true || before?.isShared === true || (likely === undefined && (isRepeated || isStalled))) {
    for (const name of earlier) if (suspensionOf(tx.state, name)?.cause === 'divergence') readmit(tx, name, SHARED);
    for (const [name] of unresolved(tx, 'updates')) readmit(tx, name, SHARED);
    open({ isShared: true });
    return 'run';
  }
  if (hidesUpdates(tx.settings)) {
    open({});
    return 'hidden';
  }
  const present = new Set(suspects);
  const hasLeftOut = common.length > 0 && before!.benched.some((name) => !present.has(name));
  if (likely === undefined && hasLeftOut && before!.hasControl !== true) {
    // These islands diverge without the others, who now show whether they do too.
    open({ benched: suspects, isIsolated: true });
    return 'open';
  }
  const culprit = likely ?? (suspects.length === 1 ? suspects[0] : undefined);
  if (culprit !== undefined) {
    // One island's word does not convict another until it has measured the restored model correctly.
    const accuser = witness === culprit ? undefined : witness;
    open({ suspects: [culprit], accuser, benched: accuser === undefined ? [] : [culprit] });
    if (accuser === undefined) suspend(tx, culprit, 'divergence', `after its updates, ${symptom}`);
    return 'island';
  }
  const remaining = common.length > 0 ? common : suspects;
  // A first spike among proven islands is most likely due to the data, which the rollback skips.
  const isUsual = before === undefined && suspects.every((name) => isProven(tx, name));
  const stalls = common.length > 0 && common.length === earlier.size ? (before?.stalls ?? 0) + 1 : 0;
  open({ suspects: remaining, benched: isUsual ? [] : likelierHalf(tx, remaining), stalls });
  return 'open';
}

/** The unproven islands if others are proven, and otherwise the half that joined last. */
function likelierHalf(tx: Transition, names: readonly string[]): readonly string[] {
  const unproven = names.filter((name) => !isProven(tx, name));
  if (unproven.length > 0 && unproven.length < names.length) return unproven;
  const joinIndex = (name: string): number => conductOf(tx.islandOf(name)).joinIndex;
  return names.toSorted((a, b) => joinIndex(b) - joinIndex(a)).slice(0, Math.ceil(names.length / 2));
}

/**
 * Advances an inquiry after a good validation.
 * @param trained the islands whose updates are in the validated model
 */
export function pursueInquiry(
  tx: Transition,
  runStep: number,
  trained: readonly string[],
  witnesses: readonly string[],
): void {
  let { inquiry } = watchOf(tx);
  if (inquiry === undefined) return;
  const convict = ({ suspects, symptom }: Inquiry): void =>
    suspend(tx, suspects[0]!, 'divergence', `after its updates, ${symptom}`);
  if (inquiry.accuser !== undefined && witnesses.includes(inquiry.accuser)) {
    convict(inquiry);
    inquiry = { ...inquiry, accuser: undefined, benched: [] };
  }
  const passed = new Set([...inquiry.passed, ...trained]);
  if (runStep < inquiry.untilStep) return changeWatch(tx, { inquiry: { ...inquiry, passed: [...passed] } });
  const suspects = inquiry.suspects.filter((name) => !passed.has(name));
  const isOver = inquiry.benched.length === 0 || suspects.length === 0 || inquiry.hasControl === true;
  const isFound = !isOver && inquiry.isIsolated === true && inquiry.suspects.length === 1;
  if (isFound) convict(inquiry);
  if (isOver || isFound) return changeWatch(tx, { inquiry: undefined });
  // The run has got past the spike without these suspects. They now train without the others.
  const untilStep = runStep + inquiry.attemptSteps;
  changeWatch(tx, { inquiry: { ...inquiry, suspects, benched: [...passed], passed: [], untilStep, hasControl: true } });
}

/** Lets all islands train again if an attempt has long shown neither a spike nor a good loss, as when the run overfits. */
export function endBenching(tx: Transition, runStep: number): void {
  const { inquiry } = watchOf(tx);
  if (inquiry === undefined || inquiry.benched.length === 0) return;
  if (runStep >= inquiry.untilStep + inquiry.attemptSteps) changeWatch(tx, { inquiry: { ...inquiry, benched: [] } });
}

const BENCHED = 'the run is trying some merges without this island, to find the cause of a loss spike';
const WAITING = 'a faulty island has used the same invitation, so new islands wait for some merges';

/** Returns a function that says why an island's updates are left out for now. That happens only while another trains. */
export function whyBenched(tx: Transition): (island: string) => string | undefined {
  const { inquiry } = watchOf(tx);
  const benched = new Set(inquiry?.benched);
  const waits = mustWait(tx);
  // An island that has joined since may be the culprit under a new name.
  const isOther = (island: Island): boolean =>
    !benched.has(island.name) && island.overdue !== true && conductOf(island).joinIndex < inquiry!.joinedIslands;
  const hasOther = benched.size > 0 && trainingIslands(tx.state).some(isOther);
  return (island) => (hasOther && benched.has(island) ? BENCHED : waits(tx.islandOf(island)) ? WAITING : undefined);
}
