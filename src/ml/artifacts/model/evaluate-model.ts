import { existsSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import path from 'node:path';
import { refuseRl } from '../../../coordinator/config/checks/rl-checks.ts';
import { tokenizerFolderOf } from '../../../coordinator/config/model-chain.ts';
import { storedJobOf } from '../../../coordinator/config/run-file.ts';
import { lossOf } from '../../../coordinator/run/checkpoints/held-out-metrics.ts';
import { openTrainedModel, requireRunnableModel } from '../../../coordinator/run/checkpoints/trained-model.ts';
import { evaluateText, type PreferenceScores } from '../../../coordinator/run/evaluation/evaluate-text.ts';
import {
  type EvaluationText,
  heldOutText,
  type TextOptions,
  targetsOfText,
  textOfFiles,
} from '../../../coordinator/run/evaluation/evaluation-text.ts';
import { WITHHELD } from '../../../coordinator/run/prepare/shared-job.ts';
import { findModel } from '../../../coordinator/run-folder/find-model.ts';
import { checkModel } from '../../../coordinator/run-folder/model-checks.ts';
import type { BatchList } from '../../../data/batches.ts';
import { exampleEvaluationBatches, rowsOfSet } from '../../../data/examples.ts';
import { isClassOf } from '../../../data/images/image-folder.ts';
import { findClassRoot, isFolder } from '../../../data/images/listing.ts';
import { namedData } from '../../../data/loading/data-access.ts';
import { ownFiles, trustedFiles, validationFiles } from '../../../data/loading/data-files.ts';
import { requireValidationData } from '../../../data/loading/job-data.ts';
import { outputLabelsOf } from '../../../data/loading/output-labels.ts';
import {
  type ExamplePreparation,
  type ExampleSubset,
  openOwnExamples,
  openRunExamples,
} from '../../../data/loading/run-data.ts';
import { namedFieldsOf } from '../../../data/named-fields.ts';
import { hasReferenceSet, holdsOutOwn } from '../../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../../util/errors.ts';
import { count, integer } from '../../../util/format.ts';
import { sanitized } from '../../../util/terminal-text.ts';
import { type DeviceOption, requireEngineFor, withFullContext } from '../../engine-choice/open-inference.ts';
import { predictLabeled } from '../../engine-choice/open-predictor.ts';
import { type ModelMetrics, metricsOf } from '../../metrics/metrics.ts';
import { columnOf, examplesIn, isMeasurable, type Outputs } from '../../metrics/totals.ts';
import { isLanguage, isRegression, type LanguageConfig, modelForContext } from '../../models/model.ts';
import { loadFolderTokenizer } from '../../models/tokenizer-files.ts';
import { readPreparation, withoutTargetScaling } from './saved-preparation.ts';

export interface EvalOptions extends TextOptions, DeviceOption {
  readonly data?: readonly string[];
}

/** The examples of one file, which are also scored separately. */
interface Part {
  readonly file: string | undefined;
  readonly batches: BatchList;
}

export interface ModelEvaluation {
  /** The model's folder. */
  readonly run: string;
  /** Mean cross-entropy in nats or, for regression, mean squared error. */
  readonly loss: number;
  readonly perplexity?: number;
  readonly bitsPerCharacter?: number;
  readonly r2?: number;
  readonly accuracy?: number;
  /** For tables and images, over all files. Absent if the model's outputs are not finite. */
  readonly metrics?: ModelMetrics;
  readonly tokens: number;
  readonly preferences?: PreferenceScores;
  /** For the held-out data of a mixture: the losses of which `loss` is the weighted mean. */
  readonly sourceLosses?: Readonly<Record<string, number>>;
  readonly data: readonly string[] | string;
  /** The score of each file, if there are several. */
  readonly files?: readonly { file: string | undefined; loss: number; accuracy?: number; tokens: number }[];
}

type Notify = (notice: string) => void;

/** Evaluates a model on its run's held-out data or other data. Calls `onDataReady` before the forward passes. */
export async function evaluateModel(
  runs: string,
  run: string,
  options: EvalOptions,
  notify: Notify,
  onDataReady: () => void,
  onProgress: (share: number) => void = () => {},
): Promise<ModelEvaluation> {
  const folder = await findModel(runs, run);
  requireRunnableModel(folder);
  for (const warning of await checkModel(folder)) notify(warning);
  const opened = openTrainedModel(folder);
  try {
    const { model } = opened;
    const say: Notify = (notice) => notify(sanitized(notice, 2_000));
    for (const notice of opened.notices ?? []) say(notice);
    checkTextOptions(options, isLanguage(model));
    const job = existsSync(path.join(folder, 'run.yaml')) ? storedJobOf(folder) : undefined;
    if (job === undefined && !(isLanguage(model) && options.data !== undefined))
      throw new HelioError(
        'HELIO-1006',
        `${folder} is not the folder of a run, so it has no held-out data.`,
        'Pass the text to evaluate on: --data other.txt.',
      );
    if (options.data === undefined) {
      refuseRl(job!, 'The held-out loss', "The run's summary.json has its held-out reward. Or pass --task or --data.");
      requireDataHere(job!, run);
      requireValidationData(job!);
    }
    const isHostSample = options.data === undefined && holdsOutOwn(job!) && !hasReferenceSet(job!);
    const data = options.data ?? 'held-out data of the run';
    if (!isLanguage(model)) {
      // The saved model predicts in the targets' original units, so they are not scaled.
      const preparation = withoutTargetScaling(readPreparation(folder));
      const parts = await heldOutExamples(job!, folder, preparation, options, notify);
      if (isHostSample)
        checkHostExamples(
          job!,
          run,
          [...parts[0]!.batches].reduce((sum, batch) => sum + batch.count, 0),
          notify,
        );
      onDataReady();
      const byPart = await predictLabeled(
        model,
        opened.parameters,
        parts.map(({ batches }) => batches),
        availableParallelism(),
      );
      const joined = (key: 'predicted' | 'actual'): Float64Array =>
        Float64Array.from(byPart.flatMap((part) => [...part[key]]));
      const outputs = { ...byPart[0]!, predicted: joined('predicted'), actual: joined('actual') };
      const files = parts.map(({ file }, i) => ({ file, ...scoresOf(byPart[i]!) }));
      const r2 = isRegression(model) && { r2: 1 - lossOf(outputs).loss / varianceOf(outputs) };
      const scores = { ...scoresOf(outputs), ...r2, ...(files.length > 1 && { files }) };
      const metrics = isMeasurable(outputs) ? { metrics: metricsOf(outputs, outputLabelsOf(preparation)) } : {};
      return { run: folder, ...scores, ...metrics, data };
    }
    const text = await textFor(model, job, folder, options);
    for (const notice of text.notices) say(notice);
    if (isHostSample) checkHostExamples(job!, run, targetsOfText(text), notify);
    onDataReady();
    const { loss, ...counts } = await evaluateText(opened, text, job, folder, {
      device: options.device,
      notify: say,
      onProgress,
    });
    const bitsPerCharacter = (loss / Math.LN2) * text.tokensPerCharacter;
    return { run: folder, loss, perplexity: Math.exp(loss), bitsPerCharacter, ...counts, data };
  } finally {
    opened.close();
  }
}

/** The flags of the options that apply only to text in `--data`. */
export const TEXT_FLAGS = {
  sequenceLength: '--sequence-length',
  field: '--field',
  promptField: '--prompt-field',
  completionField: '--completion-field',
} as const;

function checkTextOptions(options: EvalOptions, isText: boolean): void {
  const { field, promptField, completionField } = options;
  if ((promptField ?? completionField) !== undefined && (field !== undefined || !promptField || !completionField))
    throw new HelioError(
      'HELIO-1006',
      '--prompt-field and --completion-field go together, and replace --field.',
      'Pass both of them, or --field alone.',
    );
  const given = (['sequenceLength', 'field', 'promptField'] as const).find((name) => options[name] !== undefined);
  if (given === undefined || (isText && options.data !== undefined)) return;
  throw new HelioError(
    'HELIO-1006',
    `${TEXT_FLAGS[given]} applies only to text that is given with --data.`,
    isText ? 'Add --data FILE, or remove it.' : 'Remove it.',
  );
}

function textFor(
  model: LanguageConfig,
  job: Job | undefined,
  folder: string,
  options: EvalOptions,
): Promise<EvaluationText> {
  const { data, sequenceLength: context = data === undefined ? job!.context : 1 } = options;
  requireEngineFor(modelForContext(model, context));
  const { tokenizer } = loadFolderTokenizer(tokenizerFolderOf(folder));
  if (data === undefined) return heldOutText(job!, folder, tokenizer, options.tokens);
  const positions = withFullContext(model).contextLength;
  if (context > positions)
    throw new HelioError(
      'HELIO-1006',
      `--sequence-length ${context} exceeds the model's context of ${positions} tokens.`,
      `Pass at most ${positions}.`,
    );
  return textOfFiles(data, tokenizer, positions, options, job && namedFieldsOf(job.data));
}

function scoresOf(outputs: Outputs): Pick<ModelEvaluation, 'loss' | 'accuracy' | 'tokens'> {
  const { loss, accuracy } = lossOf(outputs);
  return { loss, ...(accuracy !== undefined && { accuracy }), tokens: examplesIn(outputs) };
}

/** Throws if the model was shared without its data paths, because the data exist only on the original host. */
function requireDataHere(job: Job, run: string): void {
  if (!namedData(job).includes(WITHHELD)) return;
  throw new HelioError(
    'HELIO-1006',
    `${run} is a shared model, which holds no data to evaluate it on.`,
    `Pass your own data: \`heliotrope eval ${run} --data FILE\`.`,
  );
}

/** With fewer held-out examples, a federation host's data file is taken to be only a sample of the columns. */
const MIN_HOST_EXAMPLES = 10;

/** In a federation the held-out data are at the sites, and the host's own file may be synthetic. */
function checkHostExamples(job: Job, run: string, examples: number, notify: Notify): void {
  const source = `${count(examples, 'example')} held out from the host's ${namedData(job)
    .map((file) => path.basename(file))
    .join(', ')}`;
  const remedy = `For the sites' scores: \`heliotrope status ${run}\`. For data on this machine: \`heliotrope eval ${run} --data FILE\`.`;
  if (examples < MIN_HOST_EXAMPLES)
    throw new HelioError(
      'HELIO-1006',
      `The data of ${run} are private, and ${source} cannot measure its model.`,
      remedy,
    );
  notify(sanitized(`Evaluating on ${source}, not on the sites' data. ${remedy}`));
}

/** The variance of the targets, averaged over outputs: the mean squared error of always predicting the mean. */
function varianceOf({ actual, width }: Outputs): number {
  const columns = Array.from({ length: width }, (_, j) => [...columnOf(actual, width, j)]);
  const average = (values: readonly number[]): number => values.reduce((sum, x) => sum + x, 0) / values.length;
  return average(
    columns.map((column) => {
      const mean = average(column);
      return average(column.map((x) => (x - mean) ** 2));
    }),
  );
}

/** The run's held-out examples, or all examples of other files. */
async function heldOutExamples(
  job: Job,
  folder: string,
  preparation: ExamplePreparation,
  { data, tokens = job.evaluation.tokens }: EvalOptions,
  notify: Notify,
): Promise<readonly Part[]> {
  const batch = job.batch / job.inner.microBatches;
  const partOf = ({ set, rows }: ExampleSubset, file?: string): Part => {
    if (rows.length > tokens)
      notify(
        `Evaluating a sample: ${integer(tokens)} of ${count(rows.length, 'example')}. For all, pass --tokens ${rows.length}.`,
      );
    return { file, batches: exampleEvaluationBatches(rowsOfSet(set), rows, batch, tokens) };
  };
  if (data === undefined) {
    const run = await openRunExamples(job, preparation, trustedFiles(job, folder), true, validationFiles(job, folder));
    return [partOf(run.heldOut())];
  }
  const parts = [];
  for (const paths of partsOf(job, preparation, data, notify)) {
    const examples = await openOwnExamples(job, preparation, ownFiles(job, { kind: 'own', paths }));
    for (const notice of examples.notices ?? []) notify(notice);
    parts.push(partOf(examples, paths[0]));
  }
  return parts;
}

/** Each table or image folder is scored separately. A folder with splits contributes its test split. */
function partsOf(
  job: Job,
  preparation: ExamplePreparation,
  data: readonly string[],
  notify: Notify,
): readonly (readonly string[])[] {
  if (!data.every(isFolder) || preparation.kind === 'table')
    return 'table' in job.data ? data.map((file) => [file]) : [data];
  return data.map((folder) => {
    const { root, notices } = findClassRoot(
      folder,
      'test',
      isClassOf(outputLabelsOf(preparation).map(({ name }) => name)),
    );
    for (const notice of notices) notify(notice);
    return [root];
  });
}
