import { rmSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import path from 'node:path';
import { SpillBuffer } from '../../../coordinator/aggregation/spill-buffer.ts';
import { checkCombinations } from '../../../coordinator/config/checks/combination-checks.ts';
import { checkLocalRunMemory } from '../../../coordinator/config/checks/memory-checks.ts';
import { refuseRl } from '../../../coordinator/config/checks/rl-checks.ts';
import type { RunSettings } from '../../../coordinator/core/state.ts';
import { settingsOf } from '../../../coordinator/run/prepare/coordinator-settings.ts';
import { frozenFile, initialParameters } from '../../../coordinator/run/prepare/parameters.ts';
import { type BuiltinRun, prepareRun } from '../../../coordinator/run/prepare/prepare-run.ts';
import { withFixedShards } from '../../../coordinator/run/prepare/work-defaults.ts';
import type { BatchList } from '../../../data/batches.ts';
import { fetchHubDatasets } from '../../../data/hub/dataset.ts';
import { trustedFiles } from '../../../data/loading/data-files.ts';
import type { Preparation } from '../../../data/loading/preparation.ts';
import { withPrivateEncoding } from '../../../data/preparation/table-encoding.ts';
import { refusalIn, whyOff } from '../../../exchange/combinations/lookup.ts';
import {
  boundedExamples,
  maxWeightRatioOf,
  secureShare,
  wholeExamplesOf,
} from '../../../exchange/outer/example-weights.ts';
import { pack } from '../../../exchange/outer/fragments/fragments.ts';
import { pyTorchReason } from '../../../exchange/protocol/run-file/requirements.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { pyTorchEngineFor } from '../../../island/node/trainer/pytorch-engine.ts';
import { LocalTrainer, seedOf } from '../../../island/trainer/local-trainer.ts';
import { nodeRuntime } from '../../../ml/engine/node-runtime.ts';
import { requirePyTorch } from '../../../ml/engine-choice/local-devices.ts';
import type { DataSizes } from '../../../ml/layout/layout.ts';
import { readSafetensors } from '../../../ml/tensor/safetensors.ts';
import { openSafetensors } from '../../../ml/tensor/safetensors-file.ts';
import { HelioError } from '../../../util/errors.ts';
import { writePiecesAtomic } from '../../../util/files.ts';
import { scratchFolder } from '../../../util/scratch-folder.ts';
import { stateFolder } from '../../../util/state-folder.ts';
import type { ClientData, LearningContext } from '../../simulate/learning/learner.ts';
import { Learning } from '../../simulate/learning/learning.ts';
import type { Partitioning } from '../../simulate/learning/partition.ts';
import { SharedTrainer } from '../../simulate/learning/shared-trainer.ts';
import type { SimulatedRun } from '../../simulate/world/description.ts';
import { clientData } from './client-data.ts';

/** Memory for updates that wait to be merged. The rest spills to disk. */
const WAITING_BYTES = 2 ** 30;

const HOST_DATA_NOTICE =
  "data.private: simulated sites train on shares of the file that the run file names. If its rows are invented, the losses say nothing about real sites' data";

export interface OpenedLearning {
  /** The settings of the run's measured schedule, if it has one. `run` keeps to step counts without them. */
  readonly measured: RunSettings['measured'];
  readonly learning: Learning;
  readonly prepared: BuiltinRun;
  readonly run: SimulatedRun;
  close(): Promise<void>;
}

/**
 * Prepares a run whose simulated islands train a real model, with the data and trainer of a real run.
 *
 * @param names the islands' names
 * @param dealing the partitioning scheme; undefined shards the data as a real run does
 * @param leaseMs how long a merge waits for an update
 * @param given a preparation to use instead of a new one
 * @throws HelioError as {@link prepareRun}; HELIO-1011 if the scheme does not fit the data
 */
export async function openLearning(
  read: Job,
  folder: string,
  names: readonly string[],
  dealing: Partitioning | undefined,
  leaseMs: number,
  given?: Preparation,
): Promise<OpenedLearning> {
  refuseRl(read, 'A simulation', 'For simulated homes, use `heliotrope train RUN.yaml --homes FILE`.');
  const asked = simulated(read, names.length);
  // Simulated islands take turns on one trainer.
  checkLocalRunMemory(asked, folder, 1, true);
  const hub = await fetchHubDatasets(asked, {
    cannotStream: whyOff('streaming', asked, ['streaming', 'simulation'])!.reason,
  });
  const run = await prepareRun(hub.job, folder, given);
  const last = read.checkpoints.keepBest
    ? ['A simulation saves its last model: checkpoints.keepBest does not apply.']
    : [];
  // Each site of a simulated federation keeps its own data.
  const hasSites = read.data.private || dealing !== undefined || read.outer.secureAggregation !== undefined;
  const prepared = {
    ...run,
    job: hasSites ? withFixedShards(run.job) : run.job,
    notices: [...hub.notices, ...run.notices, ...last],
  };
  const { job, fragments } = prepared;
  const { dataOf, examplesOf, heldOut } = await clientData(prepared, trustedFiles(job, folder), dealing);
  const seeds = new Map(await Promise.all(names.map(async (name) => [name, await seedOf(job, name)] as const)));
  const initial = initialParameters(prepared);
  const trainer = new SharedTrainer(await trainerOf(prepared, dataOf));
  const examiner = heldOut === undefined ? trainer : await evaluatorOf(prepared, dataOf(0, 0), heldOut);
  const begun = await trainer.inTurn((own) => own.leave());
  const fresh = { trainer: { ...begun.trainer, parameters: new Map() } };
  const counts = job.outer.weightByExamples
    ? weightedExamples(
        read,
        names.map((_, i) => examplesOf(i)),
      )
    : undefined;
  const lessons: LearningContext = {
    job,
    fragments,
    trainer,
    examiner,
    fresh,
    seeds,
    dataOf,
    examplesOf: (shard) => counts?.[shard],
  };
  const {
    stop,
    evaluation,
    seed,
    tokensPerStep,
    measured,
    work,
    elasticFineTune,
    takesPlainMean,
    discountsOutliers,
    mixture,
    startsWarm,
  } = settingsOf(prepared, {
    gatherS: 0,
    leaseS: leaseMs / 1_000,
  });
  // All islands would compute the same validation loss, so it is computed once for each source.
  const parts = mixture?.sources.length ?? 1;
  return {
    learning: new Learning(lessons, initial, () => new SpillBuffer(WAITING_BYTES)),
    prepared: read.data.private ? { ...prepared, notices: [...prepared.notices, HOST_DATA_NOTICE] } : prepared,
    run: {
      outer: job.outer,
      steps: job.stop.steps,
      parameters: prepared.trainedCount,
      tokensPerStep: tokensPerStep!,
      leaseMs,
      more: {
        stop,
        evaluation: { ...evaluation, parts },
        seed: seed!,
        work,
        elasticFineTune,
        takesPlainMean,
        discountsOutliers,
        ...(mixture && { mixture }),
        ...(startsWarm && { startsWarm }),
      },
    },
    measured: measured && { ...measured, warmUpMs: 0 },
    close: async () => {
      await trainer.release();
      if (examiner !== trainer) await examiner.release();
    },
  };
}

/** The sites' counts, limited as in a secure sum of all sites if the run has one: the simulation itself masks nothing. */
function weightedExamples({ outer: { secureAggregation } }: Job, counts: readonly number[]): readonly number[] {
  if (secureAggregation === undefined) return counts;
  const ratio = maxWeightRatioOf(secureAggregation);
  const whole = wholeExamplesOf(boundedExamples(counts)!, ratio);
  return counts.map((count) => whole * secureShare(count, whole, ratio));
}

/** A trainer with large batches for validation, which in the clients' small batches would outlast a training round. */
async function evaluatorOf(
  { job, ...prepared }: BuiltinRun,
  data: ClientData,
  heldOut: (batch: number) => BatchList,
): Promise<SharedTrainer> {
  const batch = Math.max(VALIDATION_BATCH, job.batch);
  const large = { ...prepared, job: { ...job, batch, inner: { ...job.inner, microBatches: 1 } } };
  return new SharedTrainer(await trainerOf(large, () => ({ ...data, heldOut: heldOut(batch) })));
}
const VALIDATION_BATCH = 250;

/**
 * Adapts a job for simulation. Secure aggregation is dropped because it does not change the sum. Private data is
 * partitioned like other data, with one common held-out set and the encoding of the real run.
 */
function simulated(job: Job, islands: number): Job {
  // Private data are dropped below, but the real run would be refused.
  checkCombinations(job, 'mixture');
  const refusal = refusalIn('simulation', job);
  if (refusal !== undefined)
    throw new HelioError('HELIO-1011', `The run cannot be simulated: ${refusal.reason}.`, refusal.remedy);
  const { secureAggregation: _, ...unmasked } = job.outer;
  // Defaults are chosen again for data that are no longer private, but a federation is not elastic.
  const outer = { ...unmasked, elastic: unmasked.elastic ?? false };
  return { ...job, islands, data: { ...withPrivateEncoding(job).data, private: false } as Job['data'], outer };
}

/** A real island's trainer with the thread count that `heliotrope train` uses, so that both give identical results. */
async function trainerOf(prepared: BuiltinRun, dataOf: LearningContext['dataOf']): Promise<LocalTrainer> {
  const { job, fragments, preparation } = prepared;
  const initial = initialParameters(prepared);
  const frozen = frozenFile(prepared);
  const sizes: DataSizes =
    preparation.kind === 'text'
      ? { kind: 'text', vocabularySize: prepared.tokenizer!.vocabularySize }
      : { kind: 'examples', shape: preparation.shape, outputs: preparation.outputs };
  const reason = pyTorchReason(job);
  const pytorch = reason === undefined ? undefined : await requirePyTorch(reason);
  // Python reads the base from a file.
  const file = pytorch && path.join(scratchFolder(stateFolder(process.env), 'simulation'), 'base.safetensors');
  if (file !== undefined && frozen !== null) writePiecesAtomic(file, frozen.pieces());
  const trainer = new LocalTrainer({
    otherEngine: async (request) => pytorch && pyTorchEngineFor(pytorch, request, () => {}),
    runtime: async (device) => nodeRuntime(device),
    openData: async (_, seed) => ({ sizes, data: dataOf(0, seed) }),
    openBase: (base) => ('file' in base ? openSafetensors(base.file) : readSafetensors(base, 'the base')),
    checkpoints: async () => undefined,
    say: () => {},
    close() {
      if (file !== undefined) rmSync(path.dirname(file), { recursive: true, force: true });
    },
  });
  await trainer.prepare(
    {
      run: 'simulated',
      job,
      fragments,
      island: 'simulated',
      data: {
        access: { kind: 'delivered' },
        offer: { kind: 'private' },
        shard: { index: 0, count: 1 },
        evaluates: true,
      },
      preparation: '',
      base: frozen === null ? null : file !== undefined ? { file } : Buffer.concat([...frozen.pieces()]),
      threads: Math.max(1, Math.floor(availableParallelism() / job.islands)),
      device: 'cpu',
      stateFolder: '',
    },
    fragments.map((fragment) => pack(fragment, initial)),
  );
  return trainer;
}
