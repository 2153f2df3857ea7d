import { shortestRound } from '../../../exchange/outer/elastic.ts';
import { innerStepsAt } from '../../../exchange/outer/settings.ts';
import { isEndless } from '../../../exchange/protocol/run-file/endless.ts';
import { diskIntervalMs } from '../lifecycle/intervals.ts';
import { copiesLoneUpdate } from '../merge/merge-rates.ts';
import { emptyMap, entryOf, has, mapFrom, valuesOf } from '../persistent-map.ts';
import type { MergedUpdate } from '../state.ts';
import type { Transition } from '../transition.ts';
import { doneStepsAfter } from '../work/work-ledger.ts';
import { currentPlan, innerStepsOf } from './round-state.ts';
import { countTraining, islandsInRound, trainingIslands } from './schedule.ts';
import type { MeasuredSchedule, RoundPlan, ScheduleRecord } from './schedule-state.ts';
import { endOfSharedRound, sharedRoundSteps, sharesSteps } from './shared-steps.ts';
import { divideSteps } from './step-shares.ts';
import { measureRound, upperMedian } from './timing.ts';

/**
 * Plans each round from measured times (`outer.schedule: measured`), for the shortest time to a given loss.
 *
 * A longer round raises the loss, and so does overlap, but less (docs/design/decisions.md). A round is therefore just
 * long enough for overlap to hide the exchange, and never shorter than `shortestRound`, or than the traffic cap
 * allows. Its steps are divided by speed. The run's step counts their mean, so a run trains `stop.steps` steps per island
 * on any mix of islands, unless the islands share its steps (`shared-steps.ts`).
 */

/** A run with less time left keeps its step-count schedule: it has little to gain, and stays reproducible. */
const MIN_REMAINING_MS = 180_000;
/** The round's length relative to the exchange that it hides, with a margin for varying bandwidth. */
const ROUND_EXCHANGES = 1.5;
/** Doubling a round costs about a quarter more tokens, so it pays while devices are blocked for this share of it. */
const BREAK_EVEN_BLOCKED_SHARE = 0.4;
/** Limit of the lengthening: fewer merges leave the outer optimizer too few steps, and the user no loss curve. */
const MIN_ROUNDS = 8;
/** The same limit while a round is shorter than the exchange, where doubling it halves the run's time. */
const MIN_LINK_BOUND_ROUNDS = 4;
/** In a run that keeps this many rounds, their length hardly affects the loss, and smaller waits are removed too. */
const MANY_ROUNDS = 40;
const MAX_BLOCKED_SHARE = 0.02;
/** The same for a new model with `outer.targetRounds`, which gains more by the added merges than this costs. */
const MAX_SHORT_ROUND_BLOCKED_SHARE = 0.05;
/** The same for a lone island, whose loss does not depend on the round's length at all. */
const MAX_LONE_BLOCKED_SHARE = 0.005;
/** Rounds are lengthened to spare the host's disk while the run keeps this many: five times `MANY_ROUNDS`. */
const MIN_DISK_BOUND_ROUNDS = 200;
/**
 * Steps of the slowest island. If it waits for merges, rounding them down then costs it at most a tenth of its time.
 * With `outer.targetRounds`, it may overlap all of its steps, and needs fewer.
 */
const SLOWEST_STEPS = { waiting: 10, overlapping: 4, overlappingAll: 2 };
/** An island that is lost takes its unmerged steps with it. Only a longer exchange or step, or `LONE_ROUNDS`, exceeds this. */
const MAX_ROUND_MS = 20 * 60_000;
/**
 * The limits for a lone island, whose merges are only backups. A crash in 100 hours costs 0.5 % with rounds of an hour,
 * and the traffic of an 8 B model's adapter then uses 12 % as much energy as its GPU.
 */
const LONE_ROUNDS = { maxMs: 3_600_000, minCount: 24, maxLinkShare: 0.025 };
/** Islands wait for an exchange that is shorter than this, or than this share of a round. */
const MIN_OVERLAPPED_MS = 50;
const MIN_OVERLAPPED_SHARE = 0.02;
/** Limit of the overlap, in exchanges. An island that is further ahead would train from needlessly stale weights. */
const OVERLAP_EXCHANGES = 3;
/** Islands whose speeds differ by less take equal steps, unless the rounds are overlapped and so depend on timing anyway. */
const EQUAL_SPEED_RATIO = 1.15;
/** Speed is self-reported. This limit relative to the median bounds the share of the steps that one island can claim. */
const MAX_SPEEDUP = 16;

interface Speed {
  readonly name: string;
  readonly stepMs: number;
}

/**
 * Measures the round that ends at `runStep`, and plans the next.
 *
 * @param usualStep where the next round ends in the step-count schedule
 * @returns the step at which the next round ends
 */
export function planRound(
  tx: Transition,
  updates: readonly MergedUpdate[],
  runStep: number,
  usualStep: number,
): number {
  const schedule = measureRound(tx, updates, runStep);
  const speeds = speedsOf(tx, schedule);
  const canPlan = speeds.length > 0 && runStep < tx.settings.steps && runStep >= tx.settings.outer.startSteps;
  const plan = canPlan ? nextPlan(tx, schedule, speeds, updates, runStep) : undefined;
  // An outdated plan no longer applies (`currentPlan`), but shows that the run has left the step-count schedule.
  tx.update({ schedule: { ...schedule, plan: plan ?? schedule.plan } });
  if (plan === undefined) return usualStep;
  // The merge does not wait for an island without planned steps. It takes what that island has by then.
  for (const { name, overdue } of trainingIslands(tx.state))
    if (!has(plan.steps, name) && overdue !== true) tx.island(name, { overdue: true });
  recordChange(
    tx,
    plan,
    speeds.filter(({ name }) => has(plan.steps, name)),
  );
  return plan.nextStep;
}

/** The training islands. One that has no step yet is assumed to be as slow as the slowest, unless it is overdue. */
function speedsOf({ state }: Transition, { islands }: MeasuredSchedule): readonly Speed[] {
  const all = trainingIslands(state).flatMap(({ name, overdue }) => {
    const { stepMs } = entryOf(islands, name)!;
    return stepMs === null && overdue === true ? [] : [{ name, stepMs }];
  });
  const known = all.flatMap(({ stepMs }) => stepMs ?? []);
  if (known.length === 0) return [];
  const slowestMs = known.reduce((max, ms) => Math.max(max, ms));
  const minMs = known.length < 3 ? 0 : upperMedian(known) / MAX_SPEEDUP;
  return all.map(({ name, stepMs }) => ({ name, stepMs: Math.max(minMs, stepMs ?? slowestMs) }));
}

/** The run's progress, in steps per training island. */
interface Position {
  readonly runStep: number;
  readonly lastStep: number;
  readonly stepsLeft: number;
  /** The length of a round that follows no measurement. */
  readonly usualSteps: number;
  /** Merged steps that `runStep` does not count: a remainder of the mean, or more than an island was asked for. */
  readonly surplusSteps: number;
}

function nextPlan(
  tx: Transition,
  schedule: MeasuredSchedule,
  speeds: readonly Speed[],
  updates: readonly MergedUpdate[],
  runStep: number,
): RoundPlan | undefined {
  if (!sharesSteps(tx.settings)) return planOf(tx, schedule, speeds, positionOf(tx, updates, runStep));
  const doneSteps = doneStepsAfter(tx.state, updates);
  const plan = planOf(tx, schedule, speeds, sharedPositionOf(tx, updates, runStep, doneSteps));
  return plan && { ...plan, runStep, nextStep: endOfSharedRound(tx, doneSteps, innerStepsOf(plan)) };
}

const usualStepsAt = ({ settings, state }: Transition, runStep: number): number =>
  sharesSteps(settings) ? sharedRoundSteps(settings, state, runStep) : innerStepsAt(settings.outer, runStep);

function positionOf(tx: Transition, updates: readonly MergedUpdate[], runStep: number): Position {
  const credited = currentPlan(tx.settings, tx.state)?.creditedSteps ?? 0;
  const merged = updates.reduce((sum, { steps }) => sum + steps, credited);
  const advanced = runStep - tx.state.fragments[0]!.runStep;
  const lastStep = tx.settings.steps;
  return {
    runStep,
    lastStep,
    stepsLeft: remainingSteps(tx, updates, lastStep - runStep, advanced),
    usualSteps: usualStepsAt(tx, runStep),
    surplusSteps: Math.max(0, merged - advanced * islandsInRound(tx)),
  };
}

/** The position in a run that had always had the present islands. */
function sharedPositionOf(
  tx: Transition,
  updates: readonly MergedUpdate[],
  runStep: number,
  doneSteps: number,
): Position {
  const islands = countTraining(tx.state);
  const done = Math.round(doneSteps / islands);
  const left = Math.ceil((tx.settings.work!.totalSteps! - doneSteps) / islands);
  const stepsLeft = remainingSteps(tx, updates, left, (doneSteps - tx.state.work!.doneSteps) / islands);
  return { runStep: done, lastStep: done + left, stepsLeft, usualSteps: usualStepsAt(tx, runStep), surplusSteps: 0 };
}

/** The steps until `stop.steps` or `stop.tokens`; infinite without either. @param advanced the steps of these updates */
function remainingSteps(
  { settings, state }: Transition,
  updates: readonly MergedUpdate[],
  untilLast: number,
  advanced: number,
): number {
  const { steps, stop } = settings;
  const bySteps = isEndless(steps) ? Number.POSITIVE_INFINITY : untilLast;
  if (stop.tokens === undefined) return bySteps;
  const merged = updates.reduce((sum, { tokens }) => sum + tokens, 0);
  const perStep = merged / Math.max(1, advanced);
  return Math.min(bySteps, Math.ceil(Math.max(0, stop.tokens - state.mergedTokens - merged) / Math.max(1, perStep)));
}

/** The time in which these islands together take `islands` steps. */
const meanStepMs = (speeds: readonly Speed[], islands = speeds.length): number =>
  islands / speeds.reduce((sum, { stepMs }) => sum + 1 / stepMs, 0);

const slowestOf = (speeds: readonly Speed[]): Speed => speeds.reduce((a, b) => (b.stepMs > a.stepMs ? b : a));
const fastestOf = (speeds: readonly Speed[]): Speed => speeds.reduce((a, b) => (b.stepMs < a.stepMs ? b : a));

/** Leaves out the islands that add little, and whose single step would lengthen the round. */
function withoutTooSlow(speeds: readonly Speed[], usualSteps: number, exchangeMs: number): readonly Speed[] {
  const roundMs = Math.max(usualSteps * meanStepMs(speeds), exchangeMs);
  const maxMs = Math.max(MAX_SPEEDUP * fastestOf(speeds).stepMs, roundMs);
  return speeds.filter(({ stepMs }) => stepMs <= maxMs);
}

function planOf(
  tx: Transition,
  schedule: MeasuredSchedule,
  candidates: readonly Speed[],
  { runStep, lastStep, stepsLeft, usualSteps, surplusSteps }: Position,
): RoundPlan | undefined {
  const { outer, stop, measured } = tx.settings;
  const { exchangeMs, blockedMs } = schedule;
  const islands = countTraining(tx.state);
  const speeds = withoutTooSlow(candidates, usualSteps, exchangeMs);
  const [stepMs, slowestMs] = [meanStepMs(speeds, islands), slowestOf(speeds).stepMs];
  const msLeft = Math.max(0, 60_000 * (stop.minutes ?? Number.POSITIVE_INFINITY) - tx.trainedMs);
  if (schedule.plan === undefined && measured!.maxRounds === undefined) {
    const usualMs = Math.min(
      msLeft,
      stepsLeft * (slowestOf(candidates).stepMs + (exchangeMs + blockedMs) / usualSteps),
    );
    if (tx.trainedMs < measured!.warmUpMs || usualMs < MIN_REMAINING_MS) return undefined;
  }
  const left = Math.max(1, Math.min(stepsLeft, Math.ceil(msLeft / stepMs)));
  const wanted = Math.ceil(roundMsOf(tx, schedule, speeds, (runStep + left) * stepMs) / stepMs);
  const knownSteps = runStep + (Number.isFinite(left) ? left : 0);
  const shortest = shortestRound(outer, usualSteps, knownSteps, islands);
  const length = Math.min(
    lastStep - runStep,
    wanted <= shortest ? shortest : evenLength(wanted, left),
    Math.max(left, shortest),
  );
  // Steps that overlapped the last merge count toward this round, so it must not be shorter than they are.
  const overlapped = (schedule.plan?.overlapMs ?? 0) / stepMs;
  const innerSteps = Math.min(
    lastStep - runStep,
    Math.max(length, Math.floor(overlapped), cappedLength(tx, lastStep - runStep)),
  );
  const roundMs = innerSteps * stepMs;
  const overlaps =
    outer.adaptiveOverlap !== false && exchangeMs >= Math.max(MIN_OVERLAPPED_MS, MIN_OVERLAPPED_SHARE * roundMs);
  // Claimed steps can shorten a round by a quarter at most, apart from a remainder.
  const total = innerSteps * islands;
  const creditedSteps = Math.min(surplusSteps, Math.max(islands - 1, total >> 2));
  const isEven =
    !overlaps &&
    creditedSteps === 0 &&
    speeds.length === islands &&
    slowestMs <= EQUAL_SPEED_RATIO * fastestOf(speeds).stepMs;
  // Only overlap lets an island make up in one round for a step that it was late in another.
  const owed = (overlaps && schedule.plan?.owed) || emptyMap;
  const sharers = speeds.map(({ name, stepMs }) => ({ stepMs, owed: entryOf(owed, name) ?? 0 }));
  const shares = isEven
    ? speeds.map(() => ({ steps: innerSteps, owed: 0 }))
    : divideSteps(Math.max(speeds.length, total - creditedSteps), sharers);
  // The steps of an overlap must fit into the round after it.
  const maxOverlapMs = MAX_OVERLAP_SHARE * Math.min(roundMs, (left - innerSteps) * stepMs);
  const usefulMs = isAlone(tx) ? maxOverlapMs : OVERLAP_EXCHANGES * exchangeMs + 2 * slowestMs;
  return {
    runStep,
    nextStep: runStep + innerSteps,
    innerSteps,
    roundMs,
    steps: mapFrom(speeds.map(({ name }, i) => [name, shares[i]!.steps])),
    owed: mapFrom(speeds.map(({ name }, i) => [name, shares[i]!.owed])),
    maxSteps: shares.reduce((max, { steps }) => Math.max(max, steps), 0),
    islands,
    creditedSteps,
    maxStepMs: slowestMs,
    overlapMs: overlaps || (isAlone(tx) && wanted > usualSteps) ? Math.max(0, Math.min(maxOverlapMs, usefulMs)) : 0,
    // Later rounds make up for an island that has overlapped more steps than its next round has.
    ...(outer.targetRounds !== undefined && left >= 3 * innerSteps && { isOverlapRoundedUp: true }),
    rounds: Math.min(lastStep, runStep + left) / innerSteps,
  };
}

/** The shortest round that fits the remaining steps into the merges that the traffic cap has left, after this one. */
function cappedLength({ settings, state }: Transition, stepsLeft: number): number {
  const { maxRounds } = settings.measured!;
  // The merges that a rollback skips have caused no traffic.
  const merges = state.merges - (state.means ?? 0);
  return maxRounds === undefined ? 0 : Math.ceil(stepsLeft / Math.max(1, maxRounds - merges - 1));
}

/** Leaves room for a change of speed, so that no island has overlapped more steps than its next round has. */
const MAX_OVERLAP_SHARE = 0.9;

/** Whether a merge only copies one island's weights, so that the length of a round does not affect the loss. */
const isAlone = ({ settings, state }: Transition): boolean =>
  state.islands.training.size === 1 && copiesLoneUpdate(settings) && settings.outer.adaptiveOverlap !== false;

/** The shortest round that keeps the devices busy, within what a run of `runMs` can afford. */
function roundMsOf(tx: Transition, schedule: MeasuredSchedule, speeds: readonly Speed[], runMs: number): number {
  const { outer, measured } = tx.settings;
  const { exchangeMs } = schedule;
  const waits = outer.adaptiveOverlap === false;
  const blockedMs = schedule.blockedMs + (waits ? exchangeMs : 0);
  const [slowestMs, fastestMs] = [slowestOf(speeds).stepMs, fastestOf(speeds).stepMs];
  const neededMs = Math.max(ROUND_EXCHANGES * exchangeMs, blockedMs / BREAK_EVEN_BLOCKED_SHARE, slowestMs);
  const isUnequal = slowestMs > EQUAL_SPEED_RATIO * fastestMs;
  const shortens = outer.targetRounds !== undefined;
  const overlapping = shortens ? SLOWEST_STEPS.overlappingAll : SLOWEST_STEPS.overlapping;
  const slowestSteps = waits || schedule.blockedMs >= exchangeMs / 2 ? SLOWEST_STEPS.waiting : overlapping;
  const maxBlockedShare = shortens && speeds.length > 1 ? MAX_SHORT_ROUND_BLOCKED_SHARE : MAX_BLOCKED_SHARE;
  const idealMs = Math.max(blockedMs / maxBlockedShare, isUnequal ? slowestSteps * slowestMs : 0);
  // The host stores each merge until the next checkpoint.
  const storedMs = diskIntervalMs(Float32Array.BYTES_PER_ELEMENT * measured!.trainedParameters);
  const knownRunMs = isEndless(tx.settings.steps) ? Math.min(runMs, tx.trainedMs) : runMs;
  const affordableMs = isAlone(tx)
    ? Math.max(idealMs, storedMs, 2 * neededMs, Math.min(blockedMs / MAX_LONE_BLOCKED_SHARE, runMs / MANY_ROUNDS))
    : Math.max(Math.min(idealMs, runMs / MANY_ROUNDS), Math.min(storedMs, knownRunMs / MIN_DISK_BOUND_ROUNDS));
  const maxMs = Math.max(runMs / MIN_ROUNDS, Math.min(exchangeMs, runMs / MIN_LINK_BOUND_ROUNDS));
  // A run that hands over also stores two moments per weight.
  const loneMs = isAlone(tx) ? loneRoundMs(exchangeMs, (tx.settings.handsOver ? 3 : 1) * storedMs, knownRunMs) : 0;
  return Math.min(maxMs, Math.max(neededMs, loneMs, Math.min(MAX_ROUND_MS, affordableMs)));
}

/** The round of a lone island that spares its link and the host's disk. @param storedMs the disk's shortest round */
export const loneRoundMs = (exchangeMs: number, storedMs: number, runMs: number): number =>
  Math.min(LONE_ROUNDS.maxMs, runMs / LONE_ROUNDS.minCount, Math.max(storedMs, exchangeMs / LONE_ROUNDS.maxLinkShare));

/** A length near `wanted` that divides the remaining steps evenly: a short last round could not hide an exchange. */
const evenLength = (wanted: number, left: number): number =>
  Number.isFinite(left) ? Math.ceil(left / Math.max(1, Math.round(left / wanted))) : wanted;

/** Extra tokens that several islands need for the same loss, per doubling of the round, once rounds are few. */
const TOKENS_PER_DOUBLING = 1.25;

/** The fastest island, if it would finish as soon alone, where merges cost neither time nor quality. */
function soonerAlone(tx: Transition, plan: RoundPlan, speeds: readonly Speed[]): string | undefined {
  if (speeds.length < 2) return undefined;
  const { exchangeMs, blockedMs } = tx.state.schedule!;
  const innerSteps = innerStepsOf(plan);
  const busyMs = Math.max(plan.roundMs, slowestOf(speeds).stepMs);
  const cycleMs = tx.settings.outer.adaptiveOverlap === false ? busyMs + exchangeMs : Math.max(busyMs, exchangeMs);
  const lengthening = innerSteps / usualStepsAt(tx, plan.runStep);
  const doublings = Math.max(0, Math.log2(Math.min(lengthening, MANY_ROUNDS / plan.rounds)));
  const fastest = fastestOf(speeds);
  const aloneMs = innerSteps * plan.islands * fastest.stepMs;
  return aloneMs <= (cycleMs + blockedMs) * TOKENS_PER_DOUBLING ** doublings ? fastest.name : undefined;
}

/** Smaller changes of the round's length are not recorded. */
const RECORDED_FACTOR = 1.5;

function recordChange(tx: Transition, plan: RoundPlan, speeds: readonly Speed[]): void {
  const schedule = tx.state.schedule!;
  const { recorded } = schedule;
  // The last round has no overlap, and may be short.
  if (recorded !== undefined && plan.nextStep >= tx.settings.steps) return;
  const alone = soonerAlone(tx, plan, speeds);
  const record: ScheduleRecord = {
    kind: 'schedule',
    runStep: plan.runStep,
    innerSteps: innerStepsOf(plan),
    minSteps: valuesOf(plan.steps).reduce((min, each) => Math.min(min, each)),
    maxSteps: plan.maxSteps,
    roundS: plan.roundMs / 1_000,
    exchangeS: schedule.exchangeMs / 1_000,
    isOverlapped: plan.overlapMs > 0,
    ...(tx.settings.work && { leasesData: true }),
    ...(alone === undefined ? {} : { soonerAlone: alone }),
  };
  const isNear = (key: 'minSteps' | 'maxSteps'): boolean =>
    Math.max(record[key] / recorded![key], recorded![key] / record[key]) < RECORDED_FACTOR;
  const isSame = recorded?.isOverlapped === record.isOverlapped && isNear('minSteps') && isNear('maxSteps');
  if (isSame) return;
  tx.update({ schedule: { ...schedule, recorded: record } });
  tx.record(record);
}
