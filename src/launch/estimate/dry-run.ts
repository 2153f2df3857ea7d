import { availableParallelism, totalmem } from 'node:os';
import { refuseRl } from '../../config/checks/rl-checks.ts';
import { withSettingLine } from '../../config/checks/setting-lines.ts';
import { isFineTune } from '../../config/defaults/fine-tune-defaults.ts';
import { validationIntervalOf } from '../../config/defaults/validation-defaults.ts';
import { usesIslandPerDevice } from '../../config/draft.ts';
import { keyLabel } from '../../config/key-names.ts';
import type { ExplainedDefault } from '../../config/resolve.ts';
import { reread } from '../../config/run-file.ts';
import type { ColumnReading } from '../../data/tables/infer-layout.ts';
import { estimateEnergy } from '../../energy/accounting/index.ts';
import { MAX_ISLAND_CHECKPOINTS } from '../../island/trainer/checkpoint.ts';
import { isLanguage } from '../../ml/models/model.ts';
import { codecFor } from '../../outer/codecs/index.ts';
import { elasticInnerSteps, shortestRound } from '../../outer/elastic.ts';
import { roundsIn } from '../../outer/settings.ts';
import { momentumMergesIn } from '../../outer/shared-momentum.ts';
import { maxRoundsOf, roundTrafficBytes } from '../../outer/traffic.ts';
import { isEndless } from '../../protocol/run-file/endless.ts';
import { sharesSteps, totalStepsOf } from '../../protocol/run-file/job.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { type MixturePlan, mixturePlanOf } from '../../run/data/mixture-results.ts';
import { keyWarnings, runFileText } from '../../run/prepare/key-warnings.ts';
import { noticesOf } from '../../run/prepare/notices.ts';
import { frozenFile, publishedFile } from '../../run/prepare/parameters.ts';
import { type BuiltinRun, prepareRun } from '../../run/prepare/prepare-run.ts';
import { checkHubLogin } from '../../run/publish/hub-pusher.ts';
import { previewRecord, type RecordPreview } from '../../run/views/record-preview.ts';
import { readRunFileAndBase } from '../../run-folder/find-model.ts';
import { HelioError } from '../../util/errors.ts';
import { bytes, integer } from '../../util/format.ts';
import { runTrial, type TrialOptions } from './trial-run.ts';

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
  file: string,
  islands: number | undefined,
  options: Omit<TrialOptions, 'threads'> & {
    /** Chooses the engine for the prepared job, instead of `engineArguments`. */
    readonly selectEngine?: (job: Job) => Promise<TrialOptions['engineArguments']>;
    /** Gets the plan's `record` before the steps are timed, which can take minutes. */
    readonly onRecord?: (record: RecordPreview) => void;
  },
): Promise<Plan | undefined> {
  options.onStage?.('loading the model and preparing the data');
  const run = await readRunFileAndBase(file);
  const { job: read, folder } = reread(run, islands);
  refuseRl(read, 'The estimate of a dry run', 'Start the run: its first steps show the time that remains.');
  const prepared = await withSettingLine(file, prepareRun(read, folder));
  const { job, model, trainedCount, parameterCount, targets } = prepared;
  const record = await previewRecord(prepared);
  if (record !== undefined) options.onRecord?.(record);
  const cores = availableParallelism();
  const threadsPerIsland = Math.max(1, Math.floor(cores / job.islands));
  const engineArguments = (await options.selectEngine?.(job)) ?? options.engineArguments;
  const measured = await runTrial(prepared, { ...options, engineArguments, threads: threadsPerIsland });
  if (measured === undefined) return undefined;
  const concurrency = Math.min(job.islands, Math.max(1, Math.floor(cores / threadsPerIsland)));
  const tokensPerStep = targets.perStep * job.islands;
  const share = Math.min(1, targets.perEpoch / prepared.trainingTokens);
  const validated = share * Math.min(prepared.heldOutTokens, job.evaluation.tokens);
  // The planned islands are assumed to train on fast links.
  const innerSteps = elasticInnerSteps(job.outer, sharesSteps(job) ? totalStepsOf(job) : undefined, job.islands);
  const merging = { ...job.outer, innerSteps };
  const timeOf = (steps: number): number => {
    const rounds = roundsIn(steps, merging);
    // A default interval covers the same steps however short the rounds are.
    const counted = job.evaluation.maxTimeShare === undefined ? rounds : roundsIn(steps, job.outer);
    const validations = 1 + Math.ceil(counted / validationIntervalOf(job, prepared.heldOutTokens));
    const computingS = (steps * tokensPerStep) / measured.tokensPerS + measured.validationS * validated * validations;
    return computingS / concurrency + mergingS(job, mergesIn(rounds, job), measured.mergeS);
  };
  const steps = plannedSteps(job.stop, tokensPerStep, timeOf);
  const totalSteps = Math.min(steps * job.islands, totalStepsOf(job));
  const tokens = Math.round(totalSteps * targets.perStep);
  const maxRounds = maxRoundsOf(job.outer, prepared.fragments) ?? Number.POSITIVE_INFINITY;
  const rounds = Math.min(maxRounds, roundsIn(steps, merging));
  const shortest = shortestRound(job.outer, innerSteps, steps, job.islands);
  const shortRounds = shortest < innerSteps ? Math.min(maxRounds, Math.ceil(steps / shortest)) : rounds;
  const merges = mergesIn(rounds, job);
  const { upCodec } = job.outer;
  const bothWays = roundTrafficBytes(job.outer, prepared.fragments);
  const bytesPerMerge = Math.round((bothWays * rounds) / merges);
  const timeS = timeOf(steps);
  const waiting =
    (job.islands - 1) *
    prepared.fragments.reduce((limit, fragment) => Math.max(limit, codecFor(upCodec, fragment).mostBytes), 0);
  const memoryPerIslandBytes = measured.islandMemoryBytes;
  const coordinatorMemoryBytes = measured.coordinatorMemoryBytes + waiting;
  const energy = estimateEnergy(
    timeS * Math.min(cores, job.islands * threadsPerIsland),
    job.energy.wattsPerCore,
    job.energy.intensityGPerKWh,
  );
  return {
    name: job.name,
    islands: job.islands,
    parameters: parameterCount,
    trainedParameters: trainedCount,
    vocabularySize: isLanguage(model) ? model.vocabularySize : null,
    columns: prepared.readings,
    record,
    totalSteps,
    outer: job.outer,
    innerSteps,
    tokens,
    trainingTextTokens: targets.perEpoch,
    mixture: mixturePlanOf(prepared, totalSteps),
    memoryPerIslandBytes,
    coordinatorMemoryBytes,
    diskBytes:
      job.islands * MAX_ISLAND_CHECKPOINTS * measured.islandCheckpointBytes +
      (job.checkpoints.keep + 1) * measured.coordinatorCheckpointBytes +
      measured.modelBytes,
    merges,
    bytesPerMerge,
    bytesPerIsland: merges * bytesPerMerge,
    maxBytesPerIsland: Math.max(merges, shortRounds) * bytesPerMerge,
    bytesToBegin: downloadBytes(prepared),
    bytesPerIslandDataParallel: 2 * 4 * trainedCount * steps,
    tokensPerS: measured.tokensPerS,
    threadsPerIsland,
    timeS,
    energyWh: energy.energyWh,
    energyMethod: energy.energyMethod,
    gCO2e: energy.gCO2e,
    chosen: prepared.chosen,
    defaults: [
      ...(islands !== undefined && usesIslandPerDevice(run.job)
        ? [{ key: 'islands', value: islands, reason: 'one per device, unless --islands is given' }]
        : []),
      ...prepared.defaults!.map((each) => ({ ...each, key: keyLabel(each.key) })),
    ],
    warnings: [
      ...keyWarnings(runFileText(file), prepared, 'local'),
      ...hubWarnings(job),
      ...warningsOf(prepared, tokens, job.islands * memoryPerIslandBytes + coordinatorMemoryBytes, cores),
    ],
  };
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
