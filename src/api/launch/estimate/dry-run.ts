import { availableParallelism, totalmem } from 'node:os';
import { refuseRl } from '../../../coordinator/config/checks/rl-checks.ts';
import { withSettingLine } from '../../../coordinator/config/checks/setting-lines.ts';
import { isFineTune } from '../../../coordinator/config/defaults/fine-tune-defaults.ts';
import { validationIntervalOf } from '../../../coordinator/config/defaults/validation-defaults.ts';
import { usesIslandPerDevice } from '../../../coordinator/config/draft.ts';
import { keyLabel } from '../../../coordinator/config/key-names.ts';
import type { ExplainedDefault } from '../../../coordinator/config/resolve.ts';
import { loadRun, type RunFileSource } from '../../../coordinator/config/run-file.ts';
import { keyWarnings } from '../../../coordinator/run/prepare/key-warnings.ts';
import { noticesOf } from '../../../coordinator/run/prepare/notices.ts';
import { frozenFile, publishedFile } from '../../../coordinator/run/prepare/parameters.ts';
import { type BuiltinRun, prepareRun } from '../../../coordinator/run/prepare/prepare-run.ts';
import { checkHubLogin } from '../../../coordinator/run/publish/hub-pusher.ts';
import { previewRecord, type RecordPreview } from '../../../coordinator/run/views/record-preview.ts';
import { readRunFileAndBase } from '../../../coordinator/run-folder/find-model.ts';
import { type MixturePlan, mixturePlanOf } from '../../../data/preparation/mixture-results.ts';
import type { ColumnReading } from '../../../data/tables/infer-layout.ts';
import { estimateEnergy } from '../../../energy/accounting/index.ts';
import { codecFor } from '../../../exchange/outer/codecs/index.ts';
import { elasticInnerSteps, shortestRound } from '../../../exchange/outer/elastic.ts';
import { roundsIn } from '../../../exchange/outer/settings.ts';
import { momentumMergesIn } from '../../../exchange/outer/shared-momentum.ts';
import { maxRoundsOf, roundTrafficBytes } from '../../../exchange/outer/traffic.ts';
import { isEndless } from '../../../exchange/protocol/run-file/endless.ts';
import { sharesSteps, totalStepsOf } from '../../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { MAX_ISLAND_CHECKPOINTS } from '../../../island/trainer/checkpoint.ts';
import { isLanguage } from '../../../ml/models/model.ts';
import { HelioError } from '../../../util/errors.ts';
import { bytes, integer } from '../../../util/format.ts';
import { runTrial, type TrialMeasurements, type TrialOptions } from './trial-run.ts';

/** The estimate that `train --dry-run` prints. */
export interface Plan {
  readonly name: string;
  readonly islands: number;
  readonly parameters: number;
  readonly trainedParameters: number;
  readonly vocabularySize: number | null;
  /** For a table: how each column was parsed. */
  readonly columns?: readonly ColumnReading[] | undefined;
  /** For text: the first training record, with its loss mask. */
  readonly record?: RecordPreview | undefined;
  /** The steps of all islands together. */
  readonly totalSteps: number;
  /** The resolved `outer` section, with the keys of a stored `run.yaml`. */
  readonly outer: Job['outer'];
  /** Each island's steps in a round. `outer.elastic` can make them fewer than `outer.innerSteps`. */
  readonly innerSteps: number;
  /** Tokens that count toward the loss, in the whole run and in one epoch. Prompts and padding are excluded. */
  readonly tokens: number;
  readonly trainingTextTokens: number;
  /** The usage of each source of a data mixture, and its share of the tokens in each phase. */
  readonly mixture?: MixturePlan | undefined;
  /** Peak memory of an island's process, measured over a few steps, merges and a checkpoint. */
  readonly memoryPerIslandBytes: number;
  /** Measured peak memory of the coordinator, plus one buffered update for each additional island. */
  readonly coordinatorMemoryBytes: number;
  /** Checkpoints of the coordinator and of all islands, plus the model. */
  readonly diskBytes: number;
  readonly merges: number;
  readonly bytesPerMerge: number;
  readonly bytesPerIsland: number;
  /** The same if a measured schedule makes the rounds as short as it may. */
  readonly maxBytesPerIsland?: number;
  /** Size of the model that an island downloads when it joins, including the base model of an adapter. */
  readonly bytesToBegin: number;
  readonly bytesPerIslandDataParallel: number;
  /** One island's throughput on its share of the threads, measured without contention for memory and caches. */
  readonly tokensPerS: number;
  readonly threadsPerIsland: number;
  readonly timeS: number;
  readonly energyWh: number;
  readonly energyMethod: string;
  readonly gCO2e: number;
  /** The settings that were derived from the data, as a sentence. */
  readonly chosen?: string | undefined;
  /** Each setting that the run file leaves open, by its standard name. */
  readonly defaults: readonly ExplainedDefault[];
  readonly warnings: readonly string[];
}

/**
 * The number of steps until the first stop condition is met. An endless run is estimated for one hour.
 *
 * @param timeOf seconds for a number of steps, including merges and validation; must be increasing
 */
export function plannedSteps(stop: Job['stop'], tokensPerStep: number, timeOf: (steps: number) => number): number {
  const limit = Math.min(stop.steps, Math.ceil((stop.tokens ?? Number.POSITIVE_INFINITY) / tokensPerStep));
  const minutes = stop.minutes ?? (isEndless(limit) ? 60 : Number.POSITIVE_INFINITY);
  let [fits, tooMany] = [1, limit + 1];
  while (tooMany - fits > 1) {
    const between = Math.floor((fits + tooMany) / 2);
    if (timeOf(between) <= 60 * minutes) fits = between;
    else tooMany = between;
  }
  return fits;
}

/** @returns undefined if `options.signal` aborts */
export async function planRun(
  file: RunFileSource,
  islands: number | undefined,
  options: Omit<TrialOptions, 'threads'> & {
    /** Chooses the engine for the prepared job, instead of `engineArguments`. */
    readonly selectEngine?: (job: Job) => Promise<TrialOptions['engineArguments']>;
    /** Gets the plan's `record` before the steps are timed, which can take minutes. */
    readonly onRecord?: (record: RecordPreview) => void;
  },
): Promise<Plan | undefined> {
  options.onStage?.('loading the model and preparing the data');
  const run = loadRun(file);
  const { job: read, folder } = await readRunFileAndBase(run, islands);
  refuseRl(read, 'The estimate of a dry run', 'Start the run: its first steps show the time that remains.');
  const prepared = await withSettingLine(run.file, prepareRun(read, folder));
  const { job, model } = prepared;
  const record = await previewRecord(prepared);
  if (record !== undefined) options.onRecord?.(record);
  const cores = availableParallelism();
  const threadsPerIsland = Math.max(1, Math.floor(cores / job.islands));
  const engineArguments = (await options.selectEngine?.(job)) ?? options.engineArguments;
  const measured = await runTrial(prepared, { ...options, engineArguments, threads: threadsPerIsland });
  if (measured === undefined) return undefined;
  const estimate = estimateOf(prepared, measured, cores, threadsPerIsland);
  const memoryBytes = job.islands * estimate.memoryPerIslandBytes + estimate.coordinatorMemoryBytes;
  return {
    name: job.name,
    islands: job.islands,
    parameters: prepared.parameterCount,
    trainedParameters: prepared.trainedCount,
    vocabularySize: isLanguage(model) ? model.vocabularySize : null,
    columns: prepared.readings,
    record,
    outer: job.outer,
    ...estimate,
    mixture: mixturePlanOf(prepared, estimate.totalSteps),
    bytesToBegin: downloadBytes(prepared),
    chosen: prepared.chosen,
    defaults: [
      ...(islands !== undefined && usesIslandPerDevice(run.job)
        ? [{ key: 'islands', value: islands, reason: 'one per device, unless --islands is given' }]
        : []),
      ...prepared.defaults!.map((each) => ({ ...each, key: keyLabel(each.key) })),
    ],
    warnings: [
      ...keyWarnings(run.text, prepared, 'local'),
      ...hubWarnings(job),
      ...warningsOf(prepared, estimate.tokens, memoryBytes, cores),
    ],
  };
}

/** Extrapolates a trial's measurements to the whole run. Pure. */
function estimateOf(prepared: BuiltinRun, measured: TrialMeasurements, cores: number, threadsPerIsland: number) {
  const { job, targets, fragments } = prepared;
  const concurrency = Math.min(job.islands, Math.max(1, Math.floor(cores / threadsPerIsland)));
  // The planned islands are assumed to train on fast links.
  const innerSteps = elasticInnerSteps(job.outer, sharesSteps(job) ? totalStepsOf(job) : undefined, job.islands);
  const timeOf = (steps: number): number => durationS(prepared, measured, steps, innerSteps, concurrency);
  const steps = plannedSteps(job.stop, targets.perStep * job.islands, timeOf);
  const totalSteps = Math.min(steps * job.islands, totalStepsOf(job));
  const timeS = timeOf(steps);
  const updateBytes = fragments.reduce((max, each) => Math.max(max, codecFor(job.outer.upCodec, each).mostBytes), 0);
  const { energyWh, energyMethod, gCO2e } = estimateEnergy(
    timeS * Math.min(cores, job.islands * threadsPerIsland),
    job.energy.wattsPerCore,
    job.energy.intensityGPerKWh,
  );
  return {
    totalSteps,
    innerSteps,
    tokens: Math.round(totalSteps * targets.perStep),
    trainingTextTokens: targets.perEpoch,
    memoryPerIslandBytes: measured.islandMemoryBytes,
    coordinatorMemoryBytes: measured.coordinatorMemoryBytes + (job.islands - 1) * updateBytes,
    diskBytes:
      job.islands * MAX_ISLAND_CHECKPOINTS * measured.islandCheckpointBytes +
      (job.checkpoints.keep + 1) * measured.coordinatorCheckpointBytes +
      measured.modelBytes,
    ...trafficOf(prepared, steps, innerSteps),
    ...{ tokensPerS: measured.tokensPerS, threadsPerIsland, timeS, energyWh, energyMethod, gCO2e },
  } satisfies Partial<Plan>;
}

/** The time for `steps` of each island, with merges and validations. @param concurrency islands that train at once */
function durationS(
  { job, targets, trainingTokens, heldOutTokens }: BuiltinRun,
  measured: TrialMeasurements,
  steps: number,
  innerSteps: number,
  concurrency: number,
): number {
  const tokensPerStep = targets.perStep * job.islands;
  const validated = Math.min(1, targets.perEpoch / trainingTokens) * Math.min(heldOutTokens, job.evaluation.tokens);
  const rounds = roundsIn(steps, { ...job.outer, innerSteps });
  // A default interval covers the same steps however short the rounds are.
  const counted = job.evaluation.maxTimeShare === undefined ? rounds : roundsIn(steps, job.outer);
  const validations = 1 + Math.ceil(counted / validationIntervalOf(job, heldOutTokens));
  const computingS = (steps * tokensPerStep) / measured.tokensPerS + measured.validationS * validated * validations;
  return computingS / concurrency + mergingS(job, mergesIn(rounds, job), measured.mergeS);
}

function trafficOf({ job, fragments, trainedCount }: BuiltinRun, steps: number, innerSteps: number) {
  const maxRounds = maxRoundsOf(job.outer, fragments) ?? Number.POSITIVE_INFINITY;
  const rounds = Math.min(maxRounds, roundsIn(steps, { ...job.outer, innerSteps }));
  const shortest = shortestRound(job.outer, innerSteps, steps, job.islands);
  const shortRounds = shortest < innerSteps ? Math.min(maxRounds, Math.ceil(steps / shortest)) : rounds;
  const merges = mergesIn(rounds, job);
  const bytesPerMerge = Math.round((roundTrafficBytes(job.outer, fragments) * rounds) / merges);
  return {
    merges,
    bytesPerMerge,
    bytesPerIsland: merges * bytesPerMerge,
    maxBytesPerIsland: Math.max(merges, shortRounds) * bytesPerMerge,
    bytesPerIslandDataParallel: 2 * 4 * trainedCount * steps,
  } satisfies Partial<Plan>;
}

/** An estimate needs no Hub login, but the run does. */
function hubWarnings(job: Job): readonly string[] {
  try {
    checkHubLogin(job);
    return [];
  } catch (error) {
    if (!(error instanceof HelioError)) throw error;
    return [`The run would not start. ${error.what} ${error.remedy}`];
  }
}

function downloadBytes(prepared: BuiltinRun): number {
  const base = publishedFile(prepared) ?? frozenFile(prepared);
  return base === null ? 4 * prepared.parameterCount : base.length + 4 * prepared.trainedCount;
}

const mergesIn = (rounds: number, { outer }: Job): number => rounds * outer.fragments + momentumMergesIn(rounds, outer);

/** Time that an island waits for merges. It is zero if communication overlaps with training. */
const mergingS = ({ outer }: Job, merges: number, mergeS: number): number =>
  outer.overlapSteps > 0 || outer.oneStepDelay ? 0 : merges * mergeS;

function warningsOf(prepared: BuiltinRun, tokens: number, memoryBytes: number, cores: number): readonly string[] {
  const { job, model, targets, heldOutTokens } = prepared;
  const { steps, minutes, tokens: maxTokens } = job.stop;
  const epochs = tokens / targets.perEpoch;
  const when = (condition: boolean, sentence: string): readonly string[] => (condition ? [sentence] : []);
  return [
    ...when(
      isEndless(steps) && minutes === undefined && maxTokens === undefined,
      'This run has no stop condition: these figures cover its first hour.',
    ),
    ...noticesOf(prepared, null),
    ...when(
      job.outer.secureAggregation !== undefined,
      'The estimate leaves out the time for masks and the traffic of their key shares, which one island cannot measure.',
    ),
    ...when(
      job.data.private,
      "The estimate counts the data on this machine. With `serve`, an epoch depends on the sites' own data.",
    ),
    ...when(job.outer.sampling !== undefined, 'The estimate assumes that every island trains in every round.'),
    ...when(job.islands > 8, `${job.islands} islands: beyond 8, additional islands have diminishing returns.`),
    ...when(job.islands > cores, `${job.islands} islands share ${cores} cores: they take turns.`),
    ...when(
      // Table models are regularized for many passes, which is their default.
      epochs > 4 && !isFineTune(job) && !('table' in job.data),
      `The run makes ${epochs.toFixed(1)} passes over the data: expect overfitting.`,
    ),
    ...when(
      memoryBytes > 0.8 * totalmem(),
      `Islands and coordinator need about ${bytes(memoryBytes)}; this machine has ${bytes(totalmem())}.`,
    ),
    ...when(
      // For whole records, the key also counts padding.
      isLanguage(model) && heldOutTokens < job.evaluation.tokens && !('packing' in job.data && !job.data.packing),
      `${integer(heldOutTokens)} tokens are held out, fewer than evaluation.tokens ${integer(job.evaluation.tokens)}: all of them are used.`,
    ),
  ];
}
