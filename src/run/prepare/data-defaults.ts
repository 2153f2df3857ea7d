/** Chooses the settings that follow from a run's data: sequence length, run length and validation interval. */
import { isFineTune } from '../../config/defaults/fine-tune-defaults.ts';
import { isProvisional } from '../../config/defaults/provisional.ts';
import { withTableSize } from '../../config/defaults/table-size-defaults.ts';
import { explicitRunFile, resolveAgain } from '../../config/run-file.ts';
import { cachedShareOf } from '../../data-loading/hub-dataset-files.ts';
import type { LanguageConfig } from '../../ml/models/model.ts';
import { ENDLESS_STEPS, isEndless } from '../../protocol/run-file/endless.ts';
import { assignsWork, hasValidationData, sharesSteps, totalStepsOf } from '../../protocol/run-file/job.ts';
import { sourcesOf } from '../../protocol/run-file/mixture.ts';
import { DEFAULT_DPO_BETA, type Job, type RunFile } from '../../protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import { count, integer } from '../../util/format.ts';
import type { DataSummary } from '../data/data-summary.ts';
import { contextFor, keepsWhole, type RecordSurvey } from '../data/record-survey.ts';
import { evaluationTokensFor } from '../data/validation-size.ts';

type Base = Pick<LanguageConfig, 'contextLength' | 'width'>;
type Amounts = Pick<DataSummary, 'targets' | 'training' | 'heldOut'>;

const DEFAULT_EPOCHS = 3;
/** Data with more training tokens get one epoch by default. */
const MAX_REPEATED_TOKENS = 30e6;
/** A streamed data set may be a whole web crawl, so its default epoch is cut at this many steps. */
const MAX_STREAMED_STEPS = 10_000;
/** More passes over the data are likely to overfit. */
const MANY_EPOCHS = 4;
/** Training between two validations covers this many times the validated data, or one epoch if that is less. */
const TRAINED_PER_VALIDATED = 9;
const ENOUGH_VALIDATIONS = 100;
/** The host of a federation sees only a sample of the records, so it leaves room for longer ones. */
const MIN_PRIVATE_CONTEXT = 1_024;

/** Sets what a new fine-tune's records decide: DPO, whole records instead of packed windows, and their length. */
export function withRecordDefaults(job: Job, records: RecordSurvey | undefined, base: Base | undefined): Job {
  if (records === undefined || base === undefined || !('packing' in job.data)) return job;
  const limit = isProvisional(job, 'context') ? base.contextLength : job.context;
  const packing = isProvisional(job, 'data', 'packing') ? !keepsWhole(records, limit) : job.data.packing;
  const fitting = Math.max(contextFor(records, limit), job.data.private ? Math.min(limit, MIN_PRIVATE_CONTEXT) : 0);
  // Short records must not shorten the windows of running text that is mixed with them.
  const minContext = sourcesOf(job).some((source) => source.packing === true) ? job.context : 0;
  const context = isProvisional(job, 'context') && !packing ? Math.max(fitting, minContext) : job.context;
  // The file of a stored run has nothing provisional, and its tokens are already converted.
  const isConverted = packing || job.provisional === undefined;
  return {
    ...job,
    ...(records.kind === 'pairs' && { dpo: job.dpo ?? { beta: DEFAULT_DPO_BETA } }),
    data: { ...job.data, packing },
    context,
    evaluation: {
      ...job.evaluation,
      tokens: isConverted ? job.evaluation.tokens : evaluationTokensFor(job, records, context),
    },
  };
}

/**
 * Converts epochs to steps, and resolves every default that depends on the steps. The result has no `stop.epochs` and
 * nothing provisional, so a stored run does not change with its data or with later defaults.
 *
 * @param isNew whether the run starts now
 * @throws HelioError HELIO-1001 if the epochs take too many steps
 */
export function withRunLength(
  asked: Job,
  data: Amounts & Partial<Pick<DataSummary, 'preparation'>>,
  base: Base | undefined,
  isNew: boolean,
): Job {
  const target = data.preparation?.kind === 'table' ? data.preparation.layout.targets[0] : undefined;
  const task = target?.kind === 'number' ? 'regression' : 'classification';
  const job = withTableSize(asked, isNew ? { rows: data.training, task } : undefined);
  const { provisional, ...settled } = job;
  // Of several limits, the first ends a new run. A stored run follows the one that the user has raised.
  const limit = isNew ? job.stop.totalSteps : undefined;
  const limited = (stop: Job['stop']): Job['stop'] =>
    limit !== undefined && limit < totalStepsOf({ ...job, stop })
      ? { ...stop, steps: Math.ceil(limit / job.islands), totalSteps: limit }
      : stop;
  if (job.stop.epochs === undefined && (provisional === undefined || !isNew))
    return { ...settled, stop: limited(job.stop) };
  const { epochs: _, ...stop } = limited({ ...job.stop, ...lengthOf(job, withChosenBatch(data, job), isNew) });
  const file = { ...explicitRunFile(job), stop };
  const resolved = resolveAgain(file, base?.width);
  if (!isNew || !isFineTune(job)) return resolved;
  // Sites validate on different data from one time to the next, and ε does not cover a choice by validation loss.
  const isPrivate = job.data.private || (job.inner.differentialPrivacy ?? job.outer.differentialPrivacy) !== undefined;
  if (isPrivate || !hasValidationData(job)) return resolved;
  const checkpoints = { keepBest: true, ...file.checkpoints };
  // These settings count or wait for validations. In a run of explicit steps, another interval would change them.
  const countsValidations = job.stop.epochs === undefined && (stop.patience ?? stop.loss) !== undefined;
  const validated = countsValidations ? file : withValidationInterval(file, resolved, data);
  return resolveAgain({ ...validated, checkpoints }, base?.width);
}

/** A table is read before its batch size is chosen, so its examples per step are counted again. */
export const withChosenBatch = <Data extends Amounts>(data: Data, job: Job): Data =>
  'table' in job.data ? { ...data, targets: { ...data.targets, perStep: job.batch } } : data;

/** A DP-SGD step samples at most its whole shard, whatever the batch size. */
const targetsPerStep = ({ inner, islands }: Job, { targets: { perStep, perEpoch } }: Amounts): number =>
  inner.differentialPrivacy === undefined ? perStep : Math.min(perStep, perEpoch / islands);

/** Steps per island in one pass over the training data. Usually not a whole number. */
const stepsPerEpoch = (job: Job, data: Amounts): number =>
  data.targets.perEpoch / (targetsPerStep(job, data) * (job.rl?.learners ?? job.islands));

/** Whether the run file of a fine-tune has no stop condition. */
const hasDefaultLength = (job: Job): boolean =>
  isFineTune(job) &&
  isProvisional(job, 'stop', 'steps') &&
  !isEndless(job.stop.steps) &&
  (job.stop.epochs ?? job.stop.totalSteps) === undefined;

const isStreamed = (job: Job): boolean => cachedShareOf(job) < 1;

/** A length that follows from the data is the work of all islands together. A stored run keeps its way of counting. */
function lengthOf(job: Job, data: Amounts, isNew: boolean): Pick<Job['stop'], 'steps' | 'totalSteps'> {
  const steps = stepsOf(job, data, isNew);
  const epochs = job.stop.epochs ?? (hasDefaultLength(job) && !job.data.private ? defaultEpochs(job, data) : undefined);
  if (epochs === undefined || !(isNew || assignsWork(job))) return { steps };
  const inEpochs = Math.max(1, Math.ceil((epochs * data.targets.perEpoch) / targetsPerStep(job, data) - 1e-6));
  const isCutByUser = isNew && !isProvisional(job, 'stop', 'steps') && inEpochs > steps * job.islands;
  return isCutByUser ? { steps } : { steps, totalSteps: Math.min(inEpochs, steps * job.islands) };
}

const defaultEpochs = (job: Job, { training }: Amounts): number =>
  isStreamed(job) || training > MAX_REPEATED_TOKENS ? 1 : DEFAULT_EPOCHS;

function stepsOf(job: Job, data: Amounts, isNew: boolean): number {
  const { epochs, steps, totalSteps } = job.stop;
  // The tolerance keeps a rounding error from adding a step.
  const stepsIn = (passes: number): number => Math.max(1, Math.ceil(passes * stepsPerEpoch(job, data) - 1e-6));
  if (epochs === undefined) {
    if (totalSteps !== undefined && isProvisional(job, 'stop', 'steps')) return Math.ceil(totalSteps / job.islands);
    if (!hasDefaultLength(job) || job.data.private) return steps;
    return Math.min(stepsIn(defaultEpochs(job, data)), isStreamed(job) ? MAX_STREAMED_STEPS : Number.POSITIVE_INFINITY);
  }
  // A stored run always has steps, so epochs that the user adds to it replace them.
  const chosen = Math.min(stepsIn(epochs), !isNew || isProvisional(job, 'stop', 'steps') ? ENDLESS_STEPS : steps);
  if (!isEndless(chosen)) return chosen;
  throw new HelioError(
    'HELIO-1001',
    `stop.epochs ${epochs} takes ${integer(stepsIn(epochs))} steps, but a run has fewer than ${integer(ENDLESS_STEPS)}.`,
    'Lower stop.epochs, or raise batchSize.',
  );
}

/**
 * Validates often enough to find the best model, for a small share of the training time. Only merged models are
 * validated, so rounds that would span more than an epoch are shortened.
 */
function withValidationInterval(file: RunFile, job: Job, data: Amounts): RunFile {
  const { steps } = job.stop;
  const { strategy, schedule: _, handOver: __, dataAssignment: ___, elastic: ____, ...given } = file.outer;
  if (file.evaluation.everyMerges !== undefined || isEndless(steps) || job.outer.pull === 'due') return file;
  const epoch = stepsPerEpoch(job, data);
  const validated = job.evaluation.tokens / (job.context * job.batch * job.islands);
  // Many epochs of a few steps each need not all be validated.
  const minInterval = Math.min(steps / ENOUGH_VALIDATIONS, job.outer.innerSteps);
  const interval = Math.ceil(Math.max(minInterval, Math.min(epoch, TRAINED_PER_VALIDATED * validated)));
  const mayShorten =
    strategy === 'auto' && Object.keys(given).every((key) => key === 'sliceElements' || key === 'fastLinkCodec');
  const innerSteps = Math.min(job.outer.innerSteps, mayShorten ? Math.max(interval, Math.ceil(epoch)) : Infinity);
  const everyMerges = Math.max(1, Math.floor(interval / innerSteps));
  // These values are not the user's, so the schedule, hand-over and elasticity stay as they were resolved.
  const { schedule, handOver, elastic } = job.outer;
  const { maxTimeShare } = job.evaluation;
  return {
    ...file,
    outer: {
      ...file.outer,
      ...(schedule && { schedule }),
      ...(handOver && { handOver }),
      ...(elastic && { elastic }),
      innerSteps,
    },
    evaluation: { ...file.evaluation, ...(maxTimeShare && { maxTimeShare }), everyMerges },
  };
}

const OPTIMIZER_NAMES = { muon: 'Muon', adamw: 'AdamW', sgd: 'SGD' } as const;

const epochsOf = (job: Job, data: Amounts): number =>
  Math.min(job.stop.steps / stepsPerEpoch(job, data), (job.stop.tokens ?? Infinity) / data.targets.perEpoch);

/** One line with the settings that may have been chosen from the data. */
export function describeSettings(job: Job, data: Amounts): string {
  const { steps } = job.stop;
  const epochs = totalStepsOf(job) / job.islands / stepsPerEpoch(job, data);
  const shown = Number(epochs < 1 ? epochs.toPrecision(2) : epochs.toFixed(1));
  const passes = shown === 1 ? '1 epoch' : `${shown} epochs`;
  const total = job.islands > 1 && sharesSteps(job) ? ` per island, ${integer(totalStepsOf(job))} in all` : '';
  const settings = [
    ...(isFineTune(job) ? [job.model.lora ? `LoRA of rank ${job.model.lora.rank}` : 'all weights'] : []),
    ...(job.dpo === undefined ? [] : [`DPO with β ${job.dpo.beta}`]),
    ...(isEndless(steps) ? [] : [`${count(steps, 'step')}${total}${job.data.private ? '' : ` (${passes})`}`]),
    `batch ${job.batch}`,
    ...('packing' in job.data ? [`context ${integer(job.context)}`] : []),
    `${OPTIMIZER_NAMES[job.inner.optimizer]} at a learning rate of ${job.inner.rate}`,
  ];
  return `Settings: ${settings.join(', ')}.`;
}

/** Warnings about the length of a new run. @param asked the job before its data were read */
export function lengthNotices(asked: Job, job: Job, data: Amounts): readonly string[] {
  const epochs = epochsOf(job, data);
  const notices: string[] = [];
  if (epochs + 1e-3 < (asked.stop.epochs ?? 0))
    notices.push(`Another stop condition ends the run before stop.epochs ${asked.stop.epochs}.`);
  if (job.inner.warmUpSteps > job.stop.steps)
    notices.push(
      `inner.warmupSteps ${job.inner.warmUpSteps} exceeds the run's ${count(job.stop.steps, 'step')}, so the learning rate never reaches inner.learningRate.`,
    );
  if (isStreamed(job)) notices.push('The size of an epoch is estimated from the first part of the streamed data set.');
  if (job.data.private && hasDefaultLength(asked))
    notices.push("The host cannot count the sites' private records, so the length is a default. Set stop.steps.");
  const isBounded = !isEndless(job.stop.steps) || job.stop.tokens !== undefined;
  const isOverlong = !job.data.private && !('table' in job.data) && isBounded && epochs > MANY_EPOCHS;
  if (isOverlong && !hasDefaultLength(asked) && asked.stop.epochs === undefined)
    notices.push(
      `The run makes ${epochs.toFixed(1)} passes over the data: expect overfitting. \`stop: { epochs: ${DEFAULT_EPOCHS} }\` is usual for fine-tuning.`,
    );
  return notices;
}
