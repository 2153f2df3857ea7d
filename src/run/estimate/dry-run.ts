import { availableParallelism, totalmem } from 'node:os';
import { energyPlanNotices } from '../../config/checks/energy-plan-checks.ts';
import { examplePrivacyNotices } from '../../config/checks/example-privacy-checks.ts';
import { outerNotices } from '../../config/checks/outer-checks.ts';
import type { ColumnReading } from '../../data/tables/infer-layout.ts';
import { estimateEnergy } from '../../energy/accounting/index.ts';
import { KEPT_CHECKPOINTS } from '../../island/trainer/checkpoint.ts';
import { isLanguage } from '../../ml/models/model.ts';
import { codecFor } from '../../outer/codecs/index.ts';
import { mergedCodec, roundsIn } from '../../outer/settings.ts';
import { bytesPerRound, momentumMergesIn } from '../../outer/shared-momentum.ts';
import { isEndless } from '../../protocol/run-file/endless.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { readingLines } from '../../report/column-text.ts';
import { privacyNotices } from '../../report/run-notices.ts';
import { bytes, count, gramsCO2e, integer, watthours } from '../../util/format.ts';
import { readRunFileAndBase } from '../folder/find-model.ts';
import { type OwnRun, prepareRun } from '../prepare/prepare-run.ts';
import { type RehearsalOptions, rehearse } from './trial-run.ts';

/** What a run would do, need and cost, before it is begun. */
export interface Plan {
  readonly name: string;
  readonly islands: number;
  readonly parameters: number;
  readonly trainedParameters: number;
  readonly vocabularySize: number | null;
  /** Of a table: how each column was read. */
  readonly columns?: readonly ColumnReading[] | undefined;
  /** Targets of the loss in the whole run, and in the training data: prompts and padding are none. */
  readonly tokens: number;
  readonly trainingTextTokens: number;
  /** Measured now: the most that the process of an island had in a few steps, merges and a checkpoint. */
  readonly memoryPerIslandBytes: number;
  /** The same of the coordinator's process, and for each further island the contribution that waits to be merged. */
  readonly coordinatorMemoryBytes: number;
  /** Checkpoints of all islands on this machine, those of the coordinator, and the model. */
  readonly diskBytes: number;
  readonly merges: number;
  readonly bytesPerMerge: number;
  readonly bytesPerIsland: number;
  /** The model, which an island is sent when it joins: of adapters with their base. */
  readonly bytesToBegin: number;
  readonly bytesPerIslandDataParallel: number;
  /** Measured now, one island on its share of the threads, alone: the others' share of memory and caches is not missed. */
  readonly tokensPerS: number;
  readonly threadsPerIsland: number;
  readonly timeS: number;
  readonly energyWh: number;
  readonly energyMethod: string;
  readonly gCO2e: number;
  readonly warnings: readonly string[];
}

/**
 * Steps that a run is planned with: until the first of its rules ends it, and where it has none, those of an hour.
 *
 * @param timeOf seconds that so many steps take with their merges and validations; it rises with them
 */
export function plannedSteps(stop: Job['stop'], tokensPerStep: number, timeOf: (steps: number) => number): number {
  const most = Math.min(stop.steps, Math.ceil((stop.tokens ?? Number.POSITIVE_INFINITY) / tokensPerStep));
  const minutes = stop.minutes ?? (isEndless(most) ? 60 : Number.POSITIVE_INFINITY);
  let [fits, tooMany] = [1, most + 1];
  while (tooMany - fits > 1) {
    const between = Math.floor((fits + tooMany) / 2);
    if (timeOf(between) <= 60 * minutes) fits = between;
    else tooMany = between;
  }
  return fits;
}

/** @returns undefined when it was stopped */
export async function planRun(
  file: string,
  islands: number | undefined,
  options: Omit<RehearsalOptions, 'threads'>,
): Promise<Plan | undefined> {
  options.onStage?.('loading the model and preparing the data');
  const { job: read, folder } = await readRunFileAndBase(file, islands);
  const prepared = await prepareRun(read, folder);
  const { job, model, trainedCount, parameterCount, targets } = prepared;
  const cores = availableParallelism();
  const threadsPerIsland = Math.max(1, Math.floor(cores / job.islands));
  const measured = await rehearse(prepared, { ...options, threads: threadsPerIsland });
  if (measured === undefined) return undefined;
  const atOnce = Math.min(job.islands, Math.max(1, Math.floor(cores / threadsPerIsland)));
  const tokensPerStep = targets.perStep * job.islands;
  const share = Math.min(1, targets.perEpoch / prepared.trainingTokens);
  const validated = share * Math.min(prepared.heldOutTokens, job.evaluation.tokens);
  const timeOf = (steps: number): number => {
    const rounds = roundsIn(steps, job.outer);
    const validations = 1 + Math.ceil(rounds / job.evaluation.everyMerges);
    const computingS = (steps * tokensPerStep) / measured.tokensPerS + measured.validationS * validated * validations;
    return computingS / atOnce + mergingS(job, mergesIn(rounds, job), measured.mergeS);
  };
  const steps = plannedSteps(job.stop, tokensPerStep, timeOf);
  const tokens = Math.round(steps * tokensPerStep);
  const rounds = roundsIn(steps, job.outer);
  const merges = mergesIn(rounds, job);
  const { upCodec } = job.outer;
  const downCodec = mergedCodec(job.outer);
  const bothWays = bytesPerRound(
    job.outer,
    prepared.fragments,
    (fragment) => codecFor(upCodec, fragment).mostBytes + codecFor(downCodec, fragment).mostBytes,
  );
  const bytesPerMerge = Math.round((bothWays * rounds) / merges);
  const timeS = timeOf(steps);
  const waiting =
    (job.islands - 1) *
    prepared.fragments.reduce((most, fragment) => Math.max(most, codecFor(upCodec, fragment).mostBytes), 0);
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
    tokens,
    trainingTextTokens: targets.perEpoch,
    memoryPerIslandBytes,
    coordinatorMemoryBytes,
    diskBytes:
      job.islands * KEPT_CHECKPOINTS * measured.islandCheckpointBytes +
      (job.checkpoints.keep + 1) * measured.coordinatorCheckpointBytes +
      measured.modelBytes,
    merges,
    bytesPerMerge,
    bytesPerIsland: merges * bytesPerMerge,
    bytesToBegin: 4 * parameterCount,
    bytesPerIslandDataParallel: 2 * 4 * trainedCount * steps,
    tokensPerS: measured.tokensPerS,
    threadsPerIsland,
    timeS,
    energyWh: energy.energyWh,
    energyMethod: energy.energyMethod,
    gCO2e: energy.gCO2e,
    warnings: warningsOf(prepared, tokens, job.islands * memoryPerIslandBytes + coordinatorMemoryBytes, cores),
  };
}

const mergesIn = (rounds: number, { outer }: Job): number => rounds * outer.fragments + momentumMergesIn(rounds, outer);

/** What merges take of an island's time; what is trained on during them costs none. */
const mergingS = ({ outer }: Job, merges: number, mergeS: number): number =>
  outer.overlapSteps > 0 || outer.oneStepDelay ? 0 : merges * mergeS;

function warningsOf(
  { job, model, trainedCount, targets, heldOutTokens, notices }: OwnRun,
  tokens: number,
  memoryBytes: number,
  cores: number,
): readonly string[] {
  const { steps, minutes, tokens: mostTokens } = job.stop;
  const epochs = tokens / targets.perEpoch;
  const when = (condition: boolean, sentence: string): readonly string[] => (condition ? [sentence] : []);
  return [
    ...when(
      isEndless(steps) && minutes === undefined && mostTokens === undefined,
      'Nobody knows when this run ends: these are the figures of its first hour.',
    ),
    ...notices,
    ...outerNotices(job),
    ...privacyNotices(job, trainedCount),
    ...examplePrivacyNotices(job),
    ...energyPlanNotices(job, Date.now()),
    ...when(job.islands > 8, `${job.islands} islands: beyond 8, each further one adds less.`),
    ...when(job.islands > cores, `${job.islands} islands share ${cores} cores: they take turns.`),
    ...when(epochs > 4, `The data are read ${epochs.toFixed(1)} times over: expect overfitting.`),
    ...when(
      memoryBytes > 0.8 * totalmem(),
      `Islands and coordinator need about ${bytes(memoryBytes)}; this machine has ${bytes(totalmem())}.`,
    ),
    ...when(
      heldOutTokens < job.evaluation.tokens,
      `${integer(heldOutTokens)} ${isLanguage(model) ? 'tokens' : 'examples'} are held out, fewer than evaluation.tokens ${integer(job.evaluation.tokens)}: all of them are used.`,
    ),
    ...when(
      job.inner.warmUpSteps >= steps,
      `inner.warmUpSteps ${job.inner.warmUpSteps} is no less than stop.steps ${steps}: the rate never reaches its maximum.`,
    ),
  ];
}

export function planLines(plan: Plan, duration: (seconds: number) => string): readonly string[] {
  const fact = (name: string, text: string): string => `  ${name.padEnd(18)}${text}`;
  const unit = plan.vocabularySize === null ? 'examples' : 'tokens';
  return [
    `${plan.name}: estimate, nothing is trained`,
    fact(
      'model',
      `${integer(plan.parameters)} parameters${plan.trainedParameters < plan.parameters ? `, ${integer(plan.trainedParameters)} of them trained together` : ''}${plan.vocabularySize === null ? '' : `, vocabulary ${integer(plan.vocabularySize)}`}`,
    ),
    fact(
      'training',
      `${integer(plan.tokens)} ${unit} on ${count(plan.islands, 'island')}; the data have about ${integer(plan.trainingTextTokens)} ${unit}`,
    ),
    fact(
      'memory',
      `${bytes(plan.memoryPerIslandBytes)} an island (measured), ${bytes(plan.coordinatorMemoryBytes)} the coordinator`,
    ),
    fact('disk', `${bytes(plan.diskBytes)}, if all islands are on this machine: checkpoints and the model`),
    fact(
      'exchange',
      `${count(plan.merges, 'merge')} of ${bytes(plan.bytesPerMerge)} an island, up and down: ${bytes(plan.bytesPerIsland)} in all`,
    ),
    fact('', `the model, once, when an island joins: ${bytes(plan.bytesToBegin)}`),
    fact('', `per-step data-parallel in float32: ${bytes(plan.bytesPerIslandDataParallel)}`),
    fact(
      'speed',
      `${integer(plan.tokensPerS)} ${unit}/s an island on ${count(plan.threadsPerIsland, 'thread')} (measured)`,
    ),
    fact('time', `about ${duration(plan.timeS)}`),
    fact('energy', `about ${watthours(plan.energyWh)}, ${gramsCO2e(plan.gCO2e)} (${plan.energyMethod})`),
    ...readingLines(plan.columns ?? []).map((line, i) => fact(i === 0 ? 'columns' : '', line)),
    ...plan.warnings.map((warning) => `  warning: ${warning}`),
  ];
}
