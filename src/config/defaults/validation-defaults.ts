/**
 * Keeps the validation of a new model to a small share of its training. Both rules count tokens instead of time, so a
 * run that repeats exactly also validates at the same steps. Fine-tunes have theirs in `run/prepare/data-defaults.ts`.
 */
import { roundsIn } from '../../outer/settings.ts';
import { isEndless } from '../../protocol/run-file/endless.ts';
import { isMixture } from '../../protocol/run-file/mixture.ts';
import type { Job, RunFile } from '../../protocol/run-file/run-file.ts';

/** Tokens of one sequence are correlated, so the number of sequences decides the noise of a validation loss. */
const VALIDATED_SEQUENCES = 64;
const MIN_VALIDATED_TOKENS = 8_192;

/**
 * The default `evaluation.tokens`. It depends on neither the model's size nor the run's length, so that the losses of
 * such runs stay comparable. The sources of a mixture and the sites of a federation each need all of the schema's default.
 */
export function validationTokensOf(file: RunFile, context: number): number {
  const { data, model, rl, evaluation } = file;
  const isSharedText = data !== undefined && 'paths' in data && !data.private && !isMixture({ data });
  if (!isSharedText || model.base !== undefined || rl !== undefined) return evaluation.tokens;
  return Math.min(evaluation.tokens, Math.max(MIN_VALIDATED_TOKENS, VALIDATED_SEQUENCES * context));
}

/** A validation is a forward pass, which is a third of a training step. */
const FORWARD_SHARE = 1 / 3;
/** Keeps the validations below their share, which must also cover the initial one. */
const SAFETY_FACTOR = 1.25;
/** Fewer validations would show no loss curve, and a spike must be seen four times to be rolled back. */
const MIN_VALIDATIONS = 6;

/**
 * The merges between two validations: `evaluation.everyMerges`, or more to stay within `evaluation.maxTimeShare`.
 * Runs that rank or stop by their validations keep the shorter interval, until their rounds follow measured times.
 *
 * @param heldOut the validation data's tokens or examples
 */
export function validationIntervalOf(job: Job, heldOut: number): number {
  const { everyMerges, maxTimeShare, tokens } = job.evaluation;
  const { steps, patience, loss } = job.stop;
  const decides = job.checkpoints.keepBest === true || (patience ?? loss) !== undefined;
  if (maxTimeShare === undefined || decides || job.data.private) return everyMerges;
  const perStep = job.islands * job.batch * ('paths' in job.data ? job.context : 1);
  const length = Math.min(isEndless(steps) ? Infinity : steps, Math.ceil((job.stop.tokens ?? Infinity) / perStep));
  if (!Number.isFinite(length)) return everyMerges;
  const costSteps = (FORWARD_SHARE * Math.min(tokens, heldOut)) / perStep;
  const intervalSteps = Math.min((SAFETY_FACTOR * costSteps) / maxTimeShare, length / MIN_VALIDATIONS);
  return Math.max(everyMerges, Math.floor((intervalSteps * roundsIn(length, job.outer)) / length));
}
