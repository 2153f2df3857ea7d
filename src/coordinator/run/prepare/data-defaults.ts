/**
 * The defaults that follow from a run's data: how its records become sequences, and the facts from which its settings
 * are resolved.
 */

import { cachedShareOf } from '../../../data/loading/hub-dataset-files.ts';
import type { DataSummary } from '../../../data/preparation/data-summary.ts';
import { contextFor, keepsWhole, type RecordSurvey } from '../../../data/preparation/record-survey.ts';
import { evaluationTokensFor } from '../../../data/preparation/validation-size.ts';
import { innerRateFactor } from '../../../exchange/outer/elastic.ts';
import { isEndless } from '../../../exchange/protocol/run-file/endless.ts';
import { assignsWork, totalStepsOf } from '../../../exchange/protocol/run-file/job.ts';
import { sourcesOf } from '../../../exchange/protocol/run-file/mixture.ts';
import { DEFAULT_DPO_BETA, type Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { isClassifier, type LanguageConfig, type ModelConfig, titleOf } from '../../../ml/models/model.ts';
import { count, integer } from '../../../util/format.ts';
import type { DataFacts } from '../../config/defaults/facts.ts';
import { isFineTune } from '../../config/defaults/fine-tune-defaults.ts';
import { DEFAULT_EPOCHS, stepsPerEpoch } from '../../config/defaults/length-defaults.ts';
import { isDefault } from '../../config/draft.ts';

type Base = Pick<LanguageConfig, 'contextLength'>;
type Amounts = Pick<DataSummary, 'targets'>;

/** More passes over the data are likely to overfit. */
const MANY_EPOCHS = 4;
/** The host of a federation sees only a sample of the records, so it leaves room for longer ones. */
const MIN_PRIVATE_CONTEXT = 1_024;

/** Sets what a new fine-tune's records decide: DPO, whole records instead of packed windows, and their length. */
export function withRecordDefaults(job: Job, records: RecordSurvey | undefined, base: Base | undefined): Job {
  if (records === undefined || base === undefined || !('packing' in job.data)) return job;
  const { private: isPrivate, packing: given } = job.data;
  const packsAt = (limit: number): boolean => (isDefault(job, 'data.packing') ? !keepsWhole(records, limit) : given);
  const limit = base.contextLength;
  const fitting = Math.max(contextFor(records, limit), isPrivate ? Math.min(limit, MIN_PRIVATE_CONTEXT) : 0);
  // Short records must not shorten the windows of running text that is mixed with them.
  const minContext = sourcesOf(job).some((source) => source.packing === true) ? job.context : 0;
  const usual = packsAt(limit) ? job.context : Math.max(fitting, minContext);
  const context = isDefault(job, 'context') ? usual : job.context;
  const packing = packsAt(context === usual ? limit : context);
  // The file of a stored run is no draft, and its tokens are already converted.
  const isConverted = packing || job.draft === undefined;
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

/** The held-out data as `evaluation.tokens` counts them: a whole record has `context` tokens, however short it is. */
export const validationSizeOf = (job: Job, records: RecordSurvey | undefined, heldOut: number): number =>
  records !== undefined && 'packing' in job.data && !job.data.packing ? records.heldOutCount * job.context : heldOut;

/** @param job as {@link withRecordDefaults} has left it */
export function dataFactsOf(job: Job, { training, heldOut, targets, records, preparation }: DataSummary): DataFacts {
  const { data, context, evaluation } = job;
  const isRegression = preparation.kind === 'table' && preparation.layout.targets[0]?.kind === 'number';
  return {
    training,
    validation: validationSizeOf(job, records, heldOut),
    targets,
    isStreamed: isStreamed(job),
    ...(preparation.kind === 'classifier' ? { context } : { task: isRegression ? 'regression' : 'classification' }),
    ...('packing' in data && {
      text: { context, packing: data.packing, heldOut: data.heldOut, validationTokens: evaluation.tokens },
    }),
  };
}

/** Whether the run file of a fine-tune has no stop condition. */
const hasDefaultLength = (job: Job): boolean =>
  isFineTune(job) &&
  isDefault(job, 'stop.steps') &&
  !isEndless(job.stop.steps) &&
  (job.stop.epochs ?? job.stop.totalSteps) === undefined;

const isStreamed = (job: Job): boolean => cachedShareOf(job) < 1;

const OPTIMIZER_NAMES = { muon: 'Muon', adamw: 'AdamW', sgd: 'SGD' } as const;

const epochsOf = (job: Job, data: Amounts): number =>
  Math.min(job.stop.steps / stepsPerEpoch(job, data), (job.stop.tokens ?? Infinity) / data.targets.perEpoch);

/** One line with the settings that may have been chosen from the data. */
function describeSettings(job: Job, data: Amounts): string {
  const { steps } = job.stop;
  const epochs = totalStepsOf(job) / job.islands / stepsPerEpoch(job, data);
  const shown = Number(epochs < 1 ? epochs.toPrecision(2) : epochs.toFixed(1));
  const passes = shown === 1 ? '1 epoch' : `${shown} epochs`;
  const total = job.islands > 1 ? ` per island, ${integer(totalStepsOf(job))} in all` : '';
  const factor = assignsWork(job) ? innerRateFactor(Array(job.islands).fill(1), job.outer) : 1;
  const scaled = factor > 1 ? ` (multiplied by ${factor} while ${job.islands} islands train)` : '';
  const settings = [
    ...(isFineTune(job)
      ? [job.model.lora ? `LoRA of rank ${job.model.lora.rank}` : job.model.headOnly ? 'the head alone' : 'all weights']
      : []),
    ...(job.dpo === undefined ? [] : [`DPO with β ${job.dpo.beta}`]),
    ...(isEndless(steps) ? [] : [`${count(steps, 'step')}${total}${job.data.private ? '' : ` (${passes})`}`]),
    `batch ${job.batch}`,
    ...('packing' in job.data ? [`context ${integer(job.context)}`] : []),
    `${OPTIMIZER_NAMES[job.inner.optimizer]} at a learning rate of ${job.inner.rate}${scaled}`,
  ];
  return `Settings: ${settings.join(', ')}.`;
}

/** {@link describeSettings}, with a pretrained classifier's task. */
export function describeChoices(job: Job, model: ModelConfig, data: Amounts): string {
  if (!isClassifier(model)) return describeSettings(job, data);
  const labels = model.task === 'regression' ? '' : ` with ${count(model.outputs, 'label')}`;
  const outer = job.outer.optimizer === 'adam' ? ` The host applies Adam at a rate of ${job.outer.rate}.` : '';
  return `Task: a ${titleOf(model)}${labels}. ${describeSettings(job, data)}${outer}`;
}

/** Warns if `stop.steps` or `stop.tokens` ends a new run during its warm-up. */
export function warmUpNotices(job: Job, { targets }: Amounts): readonly string[] {
  const tokensPerStep = targets.perStep * (job.rl?.learners ?? job.islands);
  const steps = Math.min(job.stop.steps, Math.ceil((job.stop.tokens ?? Infinity) / tokensPerStep));
  if (job.inner.warmUpSteps <= steps) return [];
  return [
    `inner.warmupSteps ${job.inner.warmUpSteps} exceeds the run's ${count(steps, 'step')}, so the learning rate never reaches inner.learningRate.`,
  ];
}

/** Warnings about the length of a new run. @param asked the job before its data were read */
export function lengthNotices(asked: Job, job: Job, data: Amounts): readonly string[] {
  const epochs = epochsOf(job, data);
  const notices: string[] = [];
  if (epochs + 1e-3 < (asked.stop.epochs ?? 0))
    notices.push(`Another stop condition ends the run before stop.epochs ${asked.stop.epochs}.`);
  if (isStreamed(job)) notices.push('The size of an epoch is estimated from the first part of the streamed data set.');
  const isBounded = !isEndless(job.stop.steps) || job.stop.tokens !== undefined;
  const isOverlong = !job.data.private && !('table' in job.data) && isBounded && epochs > MANY_EPOCHS;
  if (isOverlong && !hasDefaultLength(asked) && asked.stop.epochs === undefined)
    notices.push(
      `The run makes ${epochs.toFixed(1)} passes over the data: expect overfitting. \`stop: { epochs: ${DEFAULT_EPOCHS} }\` is usual for fine-tuning.`,
    );
  return notices;
}
