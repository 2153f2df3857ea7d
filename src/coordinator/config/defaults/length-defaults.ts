/** The length of a run. One that follows from the data is the work of all islands together. */

import { ENDLESS_STEPS, isEndless } from '../../../exchange/protocol/run-file/endless.ts';
import { assignsWork } from '../../../exchange/protocol/run-file/job.ts';
import {
  DEFAULT_ISLANDS,
  DEFAULT_STEPS,
  type Job,
  type RunFile,
} from '../../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../../util/errors.ts';
import { integer } from '../../../util/format.ts';
import { because, type Choice, type Choices } from './choice.ts';
import { trainsClassifier } from './classifier-defaults.ts';
import type { DataFacts, Facts } from './facts.ts';
import { isFineTune } from './fine-tune-defaults.ts';
import { TABLE_ISLANDS } from './table-defaults.ts';

export const DEFAULT_EPOCHS = 3;
/** A fine-tune repeats its data only up to this many tokens in all. Larger data get one epoch. */
const MAX_REPEATED_TOKENS = 90e6;
/** A streamed data set may be a whole web crawl, so its default epoch is cut at this many steps. */
const MAX_STREAMED_STEPS = 10_000;
/** A classifier's head starts from random weights, which three epochs of a small data set barely move. */
const MIN_CLASSIFIER_STEPS = 200;
const MAX_CLASSIFIER_EPOCHS = 30;

type Amounts = Pick<DataFacts, 'targets'>;

/** Examples are read before their batch size is chosen. A DP-SGD step samples at most its whole shard. */
function targetsPerStep({ data, batch, inner, islands }: RunFile, { targets }: Amounts): number {
  const perStep = data && ('table' in data || 'images' in data) ? batch : targets.perStep;
  return inner.differentialPrivacy === undefined ? perStep : Math.min(perStep, targets.perEpoch / islands);
}

/** Steps per island in one pass over the training data. Usually not a whole number. */
export const stepsPerEpoch = (run: RunFile, data: Amounts): number =>
  data.targets.perEpoch / (targetsPerStep(run, data) * (run.rl?.learners ?? run.islands));

/** The tolerance keeps a rounding error from adding a step. */
const wholeSteps = (steps: number): number => Math.max(1, Math.ceil(steps - 1e-6));

function lengthOf(file: RunFile, data: DataFacts, epochs: number, maxSteps: number) {
  const steps = Math.min(wholeSteps(epochs * stepsPerEpoch(file, data)), maxSteps);
  return { steps, totalSteps: wholeSteps((epochs * data.targets.perEpoch) / targetsPerStep(file, data)) };
}

/**
 * The result has no `stop.epochs` once the data are known, so a stored run does not change with its data.
 * @throws HelioError HELIO-1001 if the epochs take too many steps
 */
export function lengthDefaults(
  file: RunFile,
  written: { readonly stop?: unknown },
  { data, hasBegun = false }: Facts,
): Choices {
  const { islands, stop } = file;
  const { epochs, totalSteps: limit } = stop;
  const stopAt = (reason: string, values: object): Choice => because(reason, 'stop', values);
  const shared = (totalSteps: number): Choice =>
    stopAt('stop.totalSteps, shared by the islands', { steps: Math.ceil(totalSteps / islands), totalSteps });
  if (epochs !== undefined && data !== undefined) {
    // A stored run always has steps, so epochs that the user adds to it replace them.
    const { steps, totalSteps } = lengthOf(file, data, epochs, hasBegun ? Infinity : stop.steps);
    if (isEndless(Math.min(steps, Math.ceil((limit ?? Infinity) / islands), ENDLESS_STEPS)))
      throw new HelioError(
        'HELIO-1001',
        `stop.epochs ${epochs} takes ${integer(wholeSteps(epochs * stepsPerEpoch(file, data)))} steps, but a run has fewer than ${integer(ENDLESS_STEPS)}.`,
        'Lower stop.epochs, or raise batchSize.',
      );
    // A stored run keeps its way of counting.
    const isTotal = totalSteps <= steps * islands && (!hasBegun || assignsWork(file as Job));
    return [
      stopAt(`stop.epochs ${epochs}`, { steps, ...(isTotal && { totalSteps }), epochs: undefined }),
      !hasBegun && limit !== undefined && limit < Math.min(totalSteps, steps * islands) && shared(limit),
    ];
  }
  // A new run ends at its first limit. A stored run follows the steps, which the user may have raised.
  if (limit !== undefined && (isEndless(stop.steps) || (data !== undefined && limit < stop.steps * islands)))
    return [shared(limit)];
  if (isEndless(stop.steps))
    return [
      stopAt('another stop condition ends the run', { steps: epochs === undefined ? stop.steps : DEFAULT_STEPS }),
    ];
  if (data === undefined || file.data?.private || limit !== undefined || (hasBegun && !isFineTune(file))) return [];
  const usual = defaultEpochs(file, data);
  if (usual === undefined) return [];
  const { steps, totalSteps } = lengthOf(file, data, usual.epochs, data.isStreamed ? MAX_STREAMED_STEPS : Infinity);
  if (Object(written.stop).steps !== undefined && stop.steps !== steps) return [];
  return [stopAt(usual.reason, { steps, totalSteps: Math.min(totalSteps, steps * islands) })];
}

/** @returns undefined if the run has the general default of `stop.steps` */
function defaultEpochs(file: RunFile, data: DataFacts): { epochs: number; reason: string } | undefined {
  const epochSteps = stepsPerEpoch(file, data);
  if (!isFineTune(file)) {
    if (file.data === undefined || 'paths' in file.data) return undefined;
    const usualIslands = 'table' in file.data ? TABLE_ISLANDS : DEFAULT_ISLANDS;
    const epochs = (DEFAULT_STEPS * usualIslands) / (epochSteps * file.islands);
    if (Math.min(epochs, DEFAULT_STEPS / epochSteps) < 1)
      return { epochs: 1, reason: 'one epoch, so that every example is read' };
    const reason = `${DEFAULT_STEPS * usualIslands} steps in all, as further islands share the work`;
    return file.islands > usualIslands ? { epochs, reason } : undefined;
  }
  if (data.isStreamed)
    return { epochs: 1, reason: `one epoch of streamed data, or ${integer(MAX_STREAMED_STEPS)} steps if that is less` };
  const needed = Math.min(MAX_CLASSIFIER_EPOCHS, MIN_CLASSIFIER_STEPS / (epochSteps * file.islands));
  if (trainsClassifier(file) && needed > DEFAULT_EPOCHS)
    return {
      epochs: needed,
      reason: `${MIN_CLASSIFIER_STEPS} steps, or ${MAX_CLASSIFIER_EPOCHS} epochs if that is less, to learn a new head`,
    };
  return {
    epochs: Math.max(1, Math.min(DEFAULT_EPOCHS, MAX_REPEATED_TOKENS / data.training)),
    reason: `${DEFAULT_EPOCHS} epochs, or ${MAX_REPEATED_TOKENS / 1e6} million tokens if that is less, but at least one epoch`,
  };
}
