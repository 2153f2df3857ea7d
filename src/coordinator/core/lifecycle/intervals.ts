import { isAsynchronous } from '../../../exchange/outer/round-properties.ts';
import { innerStepsAt } from '../../../exchange/outer/settings.ts';
import { isEndless } from '../../../exchange/protocol/run-file/endless.ts';
import { equivalentMerges } from '../merge/merge-rates.ts';
import { countTraining } from '../schedule/schedule.ts';
import type { Occurrence } from '../schedule/schedule-state.ts';
import { runStepOf } from '../state.ts';
import type { Transition } from '../transition.ts';

/**
 * Decides after which merges the run validates and saves a checkpoint. A measured schedule counts the interval in
 * steps, since its rounds vary, and postpones a task until enough time has passed to pay for the previous one.
 */

/** Keeps the time below the allowed share, which must also cover the final validation and checkpoint. */
const SAFETY_FACTOR = 1.25;
/** Daily write limit for merges, and again for checkpoints; best models get half. 600 TBW then last 20 years. */
const DISK_BYTES_PER_DAY = 32e9;
/** The host's weights and momentum, and an island's weights and two moments, in float32. */
export const CHECKPOINT_BYTES_PER_PARAMETER = 20;
/** A restarted host replays the merges since the last checkpoint, and stores them until then. */
export const MAX_REPLAYED_MERGES = 100;
const MAX_CHECKPOINT_INTERVAL_MS = 6 * 3_600_000;

/** How often this many bytes may be written. */
export const diskIntervalMs = (bytes: number): number => (86_400_000 * bytes) / DISK_BYTES_PER_DAY;

/** Validations that a run keeps, whatever they write: the best model is chosen among them. */
const MIN_SAVED_VALIDATIONS = 30;

/** Validations that such a run keeps whatever time they take, so that its result depends little on its islands' speed. */
const MIN_CANDIDATES = 4;

/** How often a run of `runMs` may validate if it keeps its best model, for which each validation saves the weights. */
export const bestModelIntervalMs = (trainedParameters: number, runMs: number): number =>
  Math.min(
    2 * diskIntervalMs(Float32Array.BYTES_PER_ELEMENT * trainedParameters),
    runMs / MIN_SAVED_VALIDATIONS,
    MAX_CHECKPOINT_INTERVAL_MS,
  );

export function isValidationDue(tx: Transition): boolean {
  const { evaluation, measured, keepsBest, steps } = tx.settings;
  const { schedule } = tx.state;
  if (measured?.validationShare === undefined) return isMultiple(tx, evaluation.everyMerges);
  if (schedule !== undefined && hasEndedEpoch(tx, schedule.validation)) return true;
  if (schedule?.plan === undefined) return isMultiple(tx, defaultInterval(tx, evaluation.everyMerges));
  const { validation, plan } = schedule;
  const runMs = isEndless(steps) ? tx.trainedMs : plan.rounds * plan.roundMs;
  const intervalMs = Math.max(
    (SAFETY_FACTOR * validation.costMs) / measured.validationShare,
    keepsBest === true ? bestModelIntervalMs(measured.trainedParameters, runMs) : 0,
  );
  const lacksCandidate = keepsBest === true && runStepOf(tx.state) - validation.runStep >= steps / MIN_CANDIDATES;
  return hasPassed(tx, validation, evaluation.everyMerges, lacksCandidate ? 0 : intervalMs);
}

/** A run with more epochs than this validates only some of them. */
const MAX_EPOCH_VALIDATIONS = 100;

function hasEndedEpoch({ settings: { evaluation, steps }, state }: Transition, last: Occurrence): boolean {
  if (evaluation.epochSteps === undefined || isEndless(steps)) return false;
  const length = Math.max(evaluation.epochSteps, steps / MAX_EPOCH_VALIDATIONS);
  // A merge less than half a step before the end of an epoch counts as its end.
  const epochAt = (step: number): number => Math.floor((step + 0.5) / length);
  return epochAt(runStepOf(state)) > epochAt(last.runStep);
}

export function isCheckpointDue(tx: Transition): boolean {
  const { checkpointEveryMerges, measured } = tx.settings;
  const { schedule, merges, checkpointMerges } = tx.state;
  if (measured?.checkpointShare === undefined) return isMultiple(tx, checkpointEveryMerges);
  if (schedule?.plan === undefined) return isMultiple(tx, defaultInterval(tx, checkpointEveryMerges));
  const { checkpoint } = schedule;
  const bytes = CHECKPOINT_BYTES_PER_PARAMETER * measured.trainedParameters;
  const intervalMs = Math.max(
    (SAFETY_FACTOR * checkpoint.costMs) / measured.checkpointShare,
    merges - checkpointMerges < MAX_REPLAYED_MERGES ? diskIntervalMs(bytes) : 0,
  );
  const boundedMs = Math.min(MAX_CHECKPOINT_INTERVAL_MS, intervalMs);
  return tx.state.checkpoint === null && hasPassed(tx, checkpoint, checkpointEveryMerges, boundedMs);
}

/** An interval that the user did not set covers the same work with any islands, so `stop.patience` does too. */
const defaultInterval = ({ settings, state }: Transition, merges: number): number =>
  equivalentMerges(settings, merges, runStepOf(state), countTraining(state));

const hasPassed = (tx: Transition, last: Occurrence, rounds: number, intervalMs: number): boolean =>
  runStepOf(tx.state) - last.runStep >= rounds * innerStepsAt(tx.settings.outer, last.runStep) &&
  tx.trainedMs - last.atMs >= intervalMs;

/** Notes that a task begins now. */
export function noteBeginning(tx: Transition, task: 'validation' | 'checkpoint'): void {
  const { schedule } = tx.state;
  if (schedule === undefined) return;
  tx.update({ schedule: { ...schedule, [task]: { atMs: tx.trainedMs, runStep: runStepOf(tx.state), costMs: 0 } } });
}

/** Notes the time of a completed checkpoint, less that of the download which its request queued behind. */
export function noteCheckpointTime(tx: Transition, tookMs: number): void {
  const { schedule } = tx.state;
  if (schedule === undefined) return;
  const costMs = Math.max(0, tookMs - schedule.exchangeMs / 2);
  tx.update({ schedule: { ...schedule, checkpoint: { ...schedule.checkpoint, costMs } } });
}

/** Whether the whole model has been merged a multiple of `rounds` times. */
function isMultiple(tx: Transition, rounds: number): boolean {
  const { fragments } = tx.settings.outer;
  // A merge of shared optimizer momentum does not change the model, so it does not count.
  const merges = tx.state.merges - (tx.state.fragments[fragments]?.version ?? 0);
  return merges % (Math.max(rounds, minRounds(tx)) * fragments) === 0;
}

/**
 * With asynchronous merges, the minimum number of merges between validations: about a quarter of the islands, or they
 * would do little but validate. A power of two changes rarely, so its multiples are reached.
 */
const minRounds = ({ settings, state }: Transition): number =>
  isAsynchronous(settings.outer) ? 2 ** Math.max(0, Math.ceil(Math.log2(countTraining(state) / 4))) : 1;
