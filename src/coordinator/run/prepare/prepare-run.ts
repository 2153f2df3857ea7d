import { fetchHubDatasets } from '../../../data/hub/dataset.ts';
import { downloadJobFiles } from '../../../data/loading/data-files.ts';
import { type Preparation, tokenizerOf } from '../../../data/loading/preparation.ts';
import type { DataSummary, Targets } from '../../../data/preparation/data-summary.ts';
import { withFolderSplits } from '../../../data/preparation/folder-data.ts';
import { planMixture } from '../../../data/preparation/mixture-plan.ts';
import { prepareData } from '../../../data/preparation/prepare-data.ts';
import type { SettleJob } from '../../../data/preparation/prepare-text.ts';
import { defaultPromptOf } from '../../../data/preparation/sample-record.ts';
import { DEFAULT_VOCABULARY } from '../../../data/preparation/train-tokenizer.ts';
import { validationSizeNotices } from '../../../data/preparation/validation-size.ts';
import type { Tokenizer } from '../../../data/tokenizer.ts';
import type { Fragment } from '../../../exchange/outer/fragments/fragments.ts';
import { ENDLESS_STEPS } from '../../../exchange/protocol/run-file/endless.ts';
import { isMixture } from '../../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { fragmentsOf, modelOf, momentumFragmentsOf, personalOf } from '../../../ml/layout/layout.ts';
import { isLanguage, type LanguageConfig, type ModelConfig, parametersOf } from '../../../ml/models/model.ts';
import { countParameters, trainable } from '../../../ml/tensor/parameters.ts';
import type { LazyArrays } from '../../../ml/tensor/tensor-source.ts';
import { SettingError } from '../../../util/setting-error.ts';
import { checkCombinations, combinationNotices } from '../../config/checks/combination-checks.ts';
import { checkEnergyPlan } from '../../config/checks/energy-plan-checks.ts';
import { checkOuter } from '../../config/checks/outer-checks.ts';
import { checkRl } from '../../config/checks/rl-checks.ts';
import { checkTrafficCap } from '../../config/checks/traffic-checks.ts';
import { checkValidation, validationNotices } from '../../config/checks/validation-checks.ts';
import { isClassifierRun, mayHaveLabels } from '../../config/classifier-job.ts';
import { awaitsData, withoutDraft, writtenOf } from '../../config/draft.ts';
import { checkJobTasks } from '../../config/job-tasks.ts';
import { fetchModel, openBase } from '../../config/model-chain.ts';
import { type ExplainedDefault, resolve } from '../../config/resolve.ts';
import { weightingNotices } from '../../report/weighting-text.ts';
import { prepareBase } from './base-model.ts';
import { dataFactsOf, describeChoices, lengthNotices, warmUpNotices, withRecordDefaults } from './data-defaults.ts';
import { prepareClassifier } from './prepare-classifier.ts';
import { assumedLengthNotice, hasAssumedLength } from './site-size.ts';
import { withTrainableTokens } from './trainable-tokens.ts';
import { totalStepsNotices } from './work-defaults.ts';

export { folderPreparation, storedReaderVersion } from './base-model.ts';

/** Everything about a run that is fixed before the first island joins. */
export interface PreparedRun {
  readonly job: Job;
  readonly dataFolder: string;
  /** Null for an external (PyTorch) model. */
  readonly model: ModelConfig | null;
  readonly preparation: Preparation | { readonly kind: 'external' };
  /** Only for language models. */
  readonly tokenizer: Tokenizer | undefined;
  /** The base model's weights, if there is one. Its files stay open until `close`. */
  readonly base: LazyArrays | undefined;
  readonly close?: (() => void) | undefined;
  /** Set on a host that serves others, whose main thread must not read the run's data. */
  readonly isSubmitted?: true;
  /** Companion files of an external model, which are copied to the result. */
  readonly beside?: ReadonlyMap<string, Uint8Array>;
  readonly fragments: readonly Fragment[];
  /** The number of all parameters, and of those that islands train jointly. */
  readonly parameterCount: number;
  readonly trainedCount: number;
  /** Training and held-out tokens (or examples). For a long text, estimated from a sample. */
  readonly trainingTokens: number;
  readonly heldOutTokens: number;
  /** Number and lengths of the text records, if the data are records. */
  readonly records?: DataSummary['records'];
  readonly answeredRecords?: DataSummary['answeredRecords'];
  /** For a new run whose settings follow from its data: a line that names them. */
  readonly chosen?: string;
  /** A new federation whose length is a default, which may be too short for its sites. */
  readonly hasAssumedLength?: boolean;
  /** Notices about features that the keys of a new run's file have turned off or selected. */
  readonly keyEffects?: readonly string[];
  /** Notices about defaults that the user may not expect. */
  readonly notices: readonly string[];
}

/** A run with a built-in model, which this package's islands can train. */
export interface BuiltinRun extends PreparedRun {
  readonly model: ModelConfig;
  readonly preparation: Preparation;
  readonly targets: Targets;
  /** How each table column was parsed. Only for a new run. */
  readonly readings?: DataSummary['readings'];
  /** The settings that the file of a new run leaves open, and why they got their values. */
  readonly defaults?: readonly ExplainedDefault[];
}

/**
 * The start of a run: opens the base model, reads the data, resolves the settings and checks them, so that run-file
 * errors surface here and not on an island.
 * @param read a draft, or the stored job of a resumed run
 * @param dataFolder base of the job's relative paths
 * @param given the stored preparation of a resumed run
 */
export async function prepareRun(read: Job, dataFolder: string, given?: Preparation): Promise<BuiltinRun> {
  const isNew = given === undefined;
  // Refuse what is wrong already, before anything is downloaded.
  checkCombinations(read, 'mixture');
  checkRl(read);
  checkValidation(read);
  if (!awaitsData(read)) checkOuter(read);
  checkEnergyPlan(read);
  checkInner(read);

  if (read.model.base !== undefined) {
    await fetchModel(read.model.base, dataFolder, undefined, mayHaveLabels(read));
    if (mayHaveLabels(read)) await downloadJobFiles(read, (sentence) => process.stderr.write(`${sentence}\n`));
  }
  const stored = given?.kind === 'classifier' ? given : undefined;
  const hasLabels = isNew ? await isClassifierRun(read, dataFolder) : stored !== undefined;
  const classifier = hasLabels ? await prepareClassifier(read, dataFolder, stored) : undefined;

  const base = hasLabels ? undefined : await prepareBase(read, dataFolder, isNew);
  try {
    const based = (classifier ?? base)?.job ?? read;
    const split = isNew && !hasLabels ? withFolderSplits(based, dataFolder) : { job: based, notices: [] };
    const { job: asked, notices: hubNotices } = await fetchData(split.job);
    const preparation = given ?? base?.preparation;
    let inspected = asked;
    const settle: SettleJob = (records, fitted) => {
      if (isNew) inspected = withRecordDefaults(fitted, records, base?.model);
      return inspected;
    };
    const summary = classifier?.summary ?? (await prepareData(asked, dataFolder, preparation, isNew, settle));

    const facts = { width: base?.model.width, data: dataFactsOf(inspected, summary), hasBegun: !isNew };
    const resolved = isNew || read.stop.epochs !== undefined ? resolve(writtenOf(read, inspected), facts) : undefined;
    const settled = resolved?.job ?? withoutDraft(inspected);

    const mixture =
      isMixture(settled) && summary.preparation.kind === 'text' ? planMixture(settled, summary.preparation) : undefined;
    // Examples are read before the batch size is chosen, so those per step are counted again.
    const perStep = mixture?.tokensPerStep ?? ('paths' in settled.data ? summary.targets.perStep : settled.batch);
    const targets = { ...summary.targets, perStep };
    const data = { ...summary, preparation: mixture?.preparation ?? summary.preparation, targets };
    const { prompt = defaultPromptOf(data.answeredRecords ?? [], data.isChat) ?? data.opening, chat = data.isChat } =
      asked.sample;
    const sampled = {
      ...withTask(mixture?.job ?? settled, facts.data.task),
      sample: { ...asked.sample, prompt, chat },
    };
    const tokenizer = data.preparation.kind === 'text' ? tokenizerOf(data.preparation) : undefined;
    const tokens = base && withTrainableTokens(sampled, dataFolder, base, tokenizer!, data, isNew);
    const job = tokens?.job ?? sampled;

    // Only now is it known whether the base and the data need the PyTorch engine.
    if (hasLabels) checkCombinations(job, 'pretrained-classifier');
    checkOuter(job);
    const model = modelOf(job, data.sizes);
    // A task file that has changed or is gone must not keep a run from resuming.
    const taskNotices =
      isNew && tokenizer !== undefined
        ? await checkJobTasks(job, dataFolder, tokenizer, ((base?.model ?? model) as LanguageConfig).contextLength)
        : [];
    const isChosen = isNew && awaitsData(read);
    const [specs, personal] = [parametersOf(model), personalOf(job, model)];
    const fragments = [...fragmentsOf(model, job.outer, personal), ...momentumFragmentsOf(model, job.outer, job.inner)];
    checkTrafficCap(job, fragments);
    const weights = hasLabels ? openBase(job, dataFolder) : undefined;
    return {
      job,
      dataFolder,
      model,
      preparation: data.preparation,
      tokenizer,
      base: (weights ?? tokens)?.parameters,
      close: (weights ?? base)?.close,
      fragments,
      parameterCount: countParameters(specs),
      trainedCount: countParameters(trainable(specs)) - countParameters(personal),
      trainingTokens: data.training,
      heldOutTokens: data.heldOut,
      targets,
      records: data.records,
      answeredRecords: data.answeredRecords,
      readings: data.readings,
      ...(isChosen && { chosen: describeChoices(job, model, data) }),
      ...(isNew && hasAssumedLength(asked) && { hasAssumedLength: true }),
      ...(isNew && { defaults: resolved!.defaults, keyEffects: resolved!.notices }),
      notices: [
        ...(base?.notices ?? []),
        ...(tokens?.notices ?? []),
        ...split.notices,
        ...(isNew ? hubNotices : []),
        ...(isChosen ? [...validationSizeNotices(job, data.records), ...lengthNotices(asked, job, data)] : []),
        ...(isNew && hasAssumedLength(asked) ? [assumedLengthNotice(job)] : []),
        ...(isNew ? warmUpNotices(job, data) : []),
        ...(preparation === undefined ? vocabularyNotices(job, model) : []),
        ...totalStepsNotices(asked, job),
        ...data.notices,
        ...(mixture?.notices ?? []),
        ...validationNotices(job),
        ...taskNotices,
        ...weightingNotices(job),
        ...combinationNotices(job),
      ],
    };
  } catch (error) {
    base?.close();
    throw error;
  }
}

/** A Hub data set that is not streamed is read only as far as the steps need, but epochs ask for all of it. */
async function fetchData(job: Job): ReturnType<typeof fetchHubDatasets> {
  const { stop, draft } = job;
  const steps = stop.epochs !== undefined && draft?.written['stop.steps'] !== stop.steps ? ENDLESS_STEPS : stop.steps;
  const fetched = await fetchHubDatasets({ ...job, stop: { ...stop, steps } });
  return { ...fetched, job: { ...fetched.job, stop } };
}

/** Resolves the task from the table's target column. Islands never receive `auto`. */
const withTask = (job: Job, task: Job['model']['task']): Job =>
  task === 'regression' || job.model.task === 'auto' ? { ...job, model: { ...job.model, task } } : job;

/** Warns if a newly trained tokenizer has a smaller vocabulary than the default. */
function vocabularyNotices({ tokenizer }: Job, model: ModelConfig): readonly string[] {
  if (!isLanguage(model) || 'path' in tokenizer || tokenizer.vocabularySize !== undefined) return [];
  const { vocabularySize } = model;
  return vocabularySize >= DEFAULT_VOCABULARY
    ? []
    : [`The text supports a vocabulary of ${vocabularySize} tokens, fewer than the usual ${DEFAULT_VOCABULARY}.`];
}

/** @throws HelioError HELIO-1001 */
function checkInner({ inner, batch }: Job): void {
  if (batch % inner.microBatches === 0) return;
  const near = [1, 2, 4, 8, 16, 32].filter((n) => batch % n === 0).join(', ');
  throw new SettingError(
    ['inner.microBatches'],
    `inner.microBatches ${inner.microBatches} does not divide batchSize ${batch}.`,
    `Choose one that does: ${near}.`,
  );
}
