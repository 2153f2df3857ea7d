/**
 * The size of sequences and validations, and the intervals of validations and checkpoints. The rules count tokens
 * instead of time, so a run that repeats exactly also validates at the same steps.
 */

import { roundsIn } from '../../../exchange/outer/settings.ts';
import { isEndless } from '../../../exchange/protocol/run-file/endless.ts';
import { hasValidationData } from '../../../exchange/protocol/run-file/job.ts';
import { isMixture } from '../../../exchange/protocol/run-file/mixture.ts';
import {
  DEFAULT_MERGE_INTERVALS,
  DEFAULT_TIME_SHARES,
  type Job,
  type RunFile,
} from '../../../exchange/protocol/run-file/run-file.ts';
import { because, type Choices, GENERAL, isOwn } from './choice.ts';
import { trainsClassifier } from './classifier-defaults.ts';
import type { Facts } from './facts.ts';
import { isFineTune, isPrivate } from './fine-tune-defaults.ts';
import { stepsPerEpoch } from './length-defaults.ts';

const FRESH_CONTEXT = 128;
/** For fine-tuning on packed text. A base model's full context costs memory and gains little. */
const BASE_CONTEXT = 256;
/** Tokens of one sequence are correlated, so the number of sequences decides the noise of a validation loss. */
const VALIDATED_SEQUENCES = 64;
const MIN_VALIDATED_TOKENS = 8_192;

/**
 * A new model's `evaluation.tokens` depends on neither its size nor the run's length, so that the losses of such runs
 * stay comparable. The sources of a mixture and the sites of a federation each need all of the schema's default.
 */
export function sequenceDefaults(file: RunFile, written: { readonly evaluation?: unknown }, facts: Facts): Choices {
  const { data, model, rl, evaluation } = file;
  const { text } = facts.data ?? {};
  const usual = facts.contextLength === undefined ? FRESH_CONTEXT : Math.min(facts.contextLength, BASE_CONTEXT);
  const context = text?.context ?? facts.data?.context ?? file.context ?? usual;
  const isSharedText = data !== undefined && 'paths' in data && !data.private && !isMixture({ data });
  const tokens = Math.min(evaluation.tokens, Math.max(MIN_VALIDATED_TOKENS, VALIDATED_SEQUENCES * context));
  const isSmall = isSharedText && (model.base ?? rl ?? Object(written.evaluation).tokens) === undefined;
  const fitted = isFineTune(file) ? text : undefined;
  return [
    because(text ? 'longer sequences cost memory, and gain little on running text' : GENERAL, '', { context }),
    isSmall && because(`${VALIDATED_SEQUENCES} sequences give a steady loss`, 'evaluation', { tokens }),
    text !== undefined && because(GENERAL, 'data', { packing: text.packing, heldOut: text.heldOut }),
    ...(fitted === undefined
      ? []
      : [
          because('records stay whole, unless they are long texts', 'data', { packing: fitted.packing }),
          because('a tenth of small data, and less of more, so that validation stays short', 'data', {
            heldOut: fitted.heldOut,
          }),
          !fitted.packing && because('fits the records, apart from rare long ones', '', { context }),
          !fitted.packing &&
            because('the held-out records, with their padding', 'evaluation', { tokens: fitted.validationTokens }),
        ]),
  ];
}

/** Training between two validations covers this many times the validated data, or one epoch if that is less. */
const TRAINED_PER_VALIDATED = 20;
const ENOUGH_VALIDATIONS = 100;

/** Sites validate on different data from one time to the next, and ε does not cover a choice by validation loss. */
const ranksModels = (file: RunFile, { data, hasBegun }: Facts): boolean =>
  data !== undefined &&
  !hasBegun &&
  (file.rl ?? file.model.personal) === undefined &&
  !isPrivate(file) &&
  hasValidationData(file as Job);

/** The steps of an epoch, and those between two validations with which a fine-tune finds its best model. */
export function fineTunePace(file: RunFile, innerSteps: number, facts: Facts) {
  const { steps, patience, loss, totalSteps } = file.stop;
  // These settings count or wait for validations. In a run of explicit steps, another interval would change them.
  const countsValidations = totalSteps === undefined && (patience ?? loss) !== undefined;
  if (!isFineTune(file) || !ranksModels(file, facts) || countsValidations || isEndless(steps)) return undefined;
  const epoch = stepsPerEpoch(file, facts.data!);
  const { tokens } = file.evaluation;
  const rows = trainsClassifier(file) ? Math.min(tokens, facts.data!.validation) : tokens / file.context!;
  const validated = rows / (file.batch * file.islands);
  // Many epochs of a few steps each need not all be validated.
  const minInterval = Math.min(steps / ENOUGH_VALIDATIONS, innerSteps);
  return { epoch, interval: Math.ceil(Math.max(minInterval, Math.min(epoch, TRAINED_PER_VALIDATED * validated))) };
}

/**
 * With a measured schedule, validation and checkpoints get a share of the time, unless the file has its own interval.
 * @param job the same run, with the schema's intervals where the file has none
 */
export function validationDefaults(
  file: RunFile,
  job: Job,
  { hasShortRounds, isResolved }: { readonly hasShortRounds: boolean; readonly isResolved: boolean },
  facts: Facts,
): Choices {
  const { outer } = job;
  const checkpoints = { ...job.checkpoints, keepBest: job.checkpoints.keepBest ?? ranksModels(file, facts) };
  const pace = outer.pull === 'due' ? undefined : fineTunePace(file, outer.innerSteps, facts);
  const intervalsOf = (section: 'evaluation' | 'checkpoints', everyMerges: number, reason: string): Choices => [
    because(reason, section, { everyMerges }),
    outer.schedule === 'measured' &&
      !isResolved &&
      !isOwn(file[section].everyMerges, everyMerges) &&
      because('a measured schedule keeps this cost small', section, { maxTimeShare: DEFAULT_TIME_SHARES[section] }),
  ];
  const usual = (merges: number): number => (hasShortRounds ? 2 * merges : merges);
  const usualReason = hasShortRounds ? 'twice the usual merges, as 2-bit rounds are short' : GENERAL;
  // A measured schedule also validates at the end of each epoch, so the interval must not end a round before it.
  const rounded = outer.schedule === 'measured' ? Math.ceil : Math.floor;
  const min = pace ? Math.max(1, rounded(pace.interval / outer.innerSteps)) : usual(DEFAULT_MERGE_INTERVALS.evaluation);
  const { maxTimeShare = outer.schedule === 'measured' ? DEFAULT_TIME_SHARES.evaluation : undefined } = job.evaluation;
  const evaluation = { ...job.evaluation, everyMerges: min, maxTimeShare };
  const used = facts.data ? validationIntervalOf({ ...job, evaluation, checkpoints }, facts.data.validation) : min;
  const paced = pace ? 'about once per epoch, and more often on large data' : usualReason;
  return [
    ranksModels(file, facts) && because('a model may overfit before it ends', 'checkpoints', { keepBest: true }),
    ...intervalsOf('evaluation', used, used > min ? 'keeps validation within evaluation.maxTimeShare' : paced),
    ...intervalsOf('checkpoints', usual(DEFAULT_MERGE_INTERVALS.checkpoints), usualReason),
  ];
}

/** A validation is a forward pass, which is a third of a training step. */
const FORWARD_SHARE = 1 / 3;
/** Keeps the validations below their share, which must also cover the initial one. */
const SAFETY_FACTOR = 1.25;
/** Fewer validations would show no loss curve, and a spike must be seen four times to be rolled back. */
const MIN_VALIDATIONS = 6;

/**
 * The merges between two validations: `evaluation.everyMerges`, or more to stay within `evaluation.maxTimeShare`.
 * Fine-tunes that rank and runs that stop by their validations keep the shorter interval, until their rounds follow measured times.
 *
 * @param heldOut the validation data's tokens or examples
 */
export function validationIntervalOf(job: Job, heldOut: number): number {
  const { everyMerges, maxTimeShare, tokens } = job.evaluation;
  const { steps, patience, loss } = job.stop;
  const decides = (job.checkpoints.keepBest === true && isFineTune(job)) || (patience ?? loss) !== undefined;
  if (maxTimeShare === undefined || decides || job.data.private) return everyMerges;
  const perStep = job.islands * job.batch * ('paths' in job.data ? job.context : 1);
  const length = Math.min(isEndless(steps) ? Infinity : steps, Math.ceil((job.stop.tokens ?? Infinity) / perStep));
  if (!Number.isFinite(length)) return everyMerges;
  const costSteps = (FORWARD_SHARE * Math.min(tokens, heldOut)) / perStep;
  const intervalSteps = Math.min((SAFETY_FACTOR * costSteps) / maxTimeShare, length / MIN_VALIDATIONS);
  return Math.max(everyMerges, Math.floor((intervalSteps * roundsIn(length, job.outer)) / length));
}
