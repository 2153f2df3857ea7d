import { codecFor } from '../../../exchange/outer/codecs/index.ts';
import { bytesPerRound } from '../../../exchange/outer/shared-momentum.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { trainsBuiltinModel } from '../../../exchange/protocol/run-file/run-kind.ts';
import { flopPerStep, forwardFlop, positionsPerStep, type Training } from '../../../island/core/step-flop.ts';
import { flopPerTokenOf, type Speeds, type Workload } from '../../../market/core/model/throughput.ts';
import { BENCHMARK_PARAMETERS, BENCHMARK_TRAINING, measureSpeed } from '../../../ml/engine-choice/benchmark.ts';
import { trainingOf } from '../../../ml/layout/layout.ts';
import { isLanguage, parametersOf } from '../../../ml/models/model.ts';
import { countParameters } from '../../../ml/tensor/parameters.ts';
import { validationIntervalOf } from '../../config/defaults/validation-defaults.ts';
import { readPreparationFile } from '../../run-folder/preparation-file.ts';
import { type BuiltinRun, folderPreparation, prepareRun } from '../prepare/prepare-run.ts';

/** A run's cost per paid token, and the speed of a provider's machine in the same unit. */

/** Assumed FLOPs per trained parameter to encode an update and apply a merge. */
const MERGE_FLOP_PER_PARAMETER = 2_000;

/** Engines do not compute a record's padding. DPO has two records per pair. */
function meanStepOf({ job, model, records }: BuiltinRun): Training {
  const training = trainingOf(job, model);
  if (records === undefined || !isLanguage(model) || ('packing' in job.data && job.data.packing)) return training;
  const rows = job.dpo === undefined ? 1 : 2;
  const contextLength = Math.min(job.context, Math.ceil(records.meanTokens / rows));
  return { ...training, model: { ...model, contextLength }, batchSize: rows * training.batchSize };
}

/** An island's cost per paid token. Only loss targets are paid; prompts, validation and merges add cost. */
export function workloadOf(run: BuiltinRun): Workload {
  const { job, model, targets, fragments, trainedCount, heldOutTokens } = run;
  const { outer, evaluation } = job;
  const tokensPerRound = Math.max(1, targets.perStep * outer.innerSteps);
  const validated =
    Math.min(heldOutTokens, evaluation.tokens) / (job.islands * validationIntervalOf(job, heldOutTokens));
  const step = meanStepOf(run);
  const referenceFlop = job.dpo === undefined ? 0 : positionsPerStep(step) * forwardFlop(step.model);
  const flopPerRound =
    outer.innerSteps * (flopPerStep(step) + referenceFlop) +
    validated * forwardFlop(model) +
    MERGE_FLOP_PER_PARAMETER * trainedCount;
  const isOverlapped = outer.overlapSteps > 0 || outer.oneStepDelay;
  const uploadBytes = bytesPerRound(outer, fragments, (fragment) => codecFor(outer.upCodec, fragment).mostBytes);
  return {
    flopPerToken: Math.max(1, flopPerRound / tokensPerRound),
    tokensPerRound,
    blockingMerges: isOverlapped ? 0 : outer.fragments,
    blockingBytes: isOverlapped ? 0 : uploadBytes,
    step: { tokens: positionsPerStep(step), paidTokens: Math.max(1, targets.perStep) },
  };
}

/** The workload of a hosted run; undefined for federated analytics and external models. */
export async function hostedWorkloadOf(job: Job, folder: string): Promise<Workload | undefined> {
  if (!trainsBuiltinModel(job)) return undefined;
  const preparation = 'paths' in job.data ? folderPreparation(folder) : readPreparationFile(folder);
  const run = await prepareRun(job, folder, preparation);
  run.close?.();
  return workloadOf(run);
}

/** Models of 9 k and 137 k parameters. Above the benchmark model's 0.94 M, efficiency changes little. */
const SMALL_PROBES = [
  { sizes: { vocabularySize: 300, contextLength: 32, width: 16, layers: 1 }, batchSize: 4 },
  { sizes: { vocabularySize: 512, contextLength: 64, width: 64, layers: 2 }, batchSize: 4 },
] as const;
/** Steps of these small models take milliseconds, so more are needed for a stable median. */
const SMALL_PROBE_STEPS = 15;

export interface MachineSpeeds {
  /** The provider's training throughput on the benchmark model. */
  readonly tokensPerS: number;
  readonly speeds: Speeds;
}

/** Measures a few training steps at three model sizes. Benchmarks pass CPU time as `nowMs`. */
export async function measureSpeeds(threads: number, nowMs?: () => number): Promise<MachineSpeeds> {
  const pointOf = (training: Training, parameters: number, tokensPerS: number) => ({
    flopPerToken: flopPerTokenOf(parameters),
    flopPerS: Math.max(1, Math.round((tokensPerS * flopPerStep(training)) / positionsPerStep(training))),
  });
  const speeds: Speeds = [];
  for (const { sizes, batchSize } of SMALL_PROBES) {
    const training = { ...BENCHMARK_TRAINING, model: { ...BENCHMARK_TRAINING.model, ...sizes }, batchSize };
    const tokensPerS = await measureSpeed(training, threads, SMALL_PROBE_STEPS, nowMs);
    speeds.push(pointOf(training, countParameters(parametersOf(training.model)), tokensPerS));
  }
  const tokensPerS = await measureSpeed(BENCHMARK_TRAINING, threads, undefined, nowMs);
  return { tokensPerS, speeds: [...speeds, pointOf(BENCHMARK_TRAINING, BENCHMARK_PARAMETERS, tokensPerS)] };
}
