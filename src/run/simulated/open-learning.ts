import { availableParallelism } from 'node:os';
import { checkLocalRunMemory } from '../../config/checks/memory-checks.ts';
import { fetchHubDatasets } from '../../config/hub/dataset.ts';
import { SpillBuffer } from '../../coordinator/aggregation/spill-buffer.ts';
import type { BatchList } from '../../data/batches.ts';
import type { DataSizes } from '../../island/core/layout.ts';
import { trustedFiles } from '../../island/node/data/data-files.ts';
import { LocalTrainer, seedOf } from '../../island/trainer/local-trainer.ts';
import { nodeRuntime } from '../../ml/engine/node-runtime.ts';
import { readSafetensors } from '../../ml/tensor/safetensors.ts';
import { pack } from '../../outer/fragments.ts';
import { isExternal } from '../../protocol/run-file/external.ts';
import { isQuestion } from '../../protocol/run-file/job.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import type { ClientData, Lessons } from '../../simulate/learning/learner.ts';
import { Learning } from '../../simulate/learning/learning.ts';
import type { Dealing } from '../../simulate/learning/partition.ts';
import { SharedTrainer } from '../../simulate/learning/shared-trainer.ts';
import type { SimulatedRun } from '../../simulate/world/description.ts';
import { HelioError } from '../../util/errors.ts';
import { settingsOf } from '../prepare/coordinator-settings.ts';
import { frozenFile, initialParameters } from '../prepare/parameters.ts';
import { type OwnRun, prepareRun } from '../prepare/prepare-run.ts';
import { clientData } from './client-data.ts';

/** Contributions that wait for their merge in memory; the others do on the disk. */
const WAITING_BYTES = 2 ** 30;

const HOST_DATA_NOTICE =
  "data.private: simulated sites train on shares of the file that the run file names. If its rows are invented, the losses say nothing about real sites' data";

export interface OpenedLearning {
  readonly learning: Learning;
  readonly prepared: OwnRun;
  readonly run: SimulatedRun;
  close(): Promise<void>;
}

/**
 * Prepares a run whose islands are simulated, and learn: its data, model and trainer are those of a real one.
 *
 * @param names of its islands
 * @param dealing undefined: as a real run cuts its data into shards
 * @param leaseMs the longest that a merge waits for an update
 * @throws HelioError HELIO-1001 and the like, as {@link prepareRun}; HELIO-1011 where data cannot be dealt out so
 */
export async function openLearning(
  read: Job,
  folder: string,
  names: readonly string[],
  dealing: Dealing | undefined,
  leaseMs: number,
): Promise<OpenedLearning> {
  const asked = simulated(read, names.length);
  // Simulated islands take turns on one trainer.
  checkLocalRunMemory(asked, folder, 1);
  const hub = await fetchHubDatasets(asked, { cannotStream: 'a simulation reads its text from disk' });
  const run = await prepareRun(hub.job, folder);
  const prepared = { ...run, notices: [...hub.notices, ...run.notices] };
  const { job, fragments } = prepared;
  const { dataOf, heldOut } = await clientData(prepared, trustedFiles(job, folder), dealing);
  const seeds = new Map(await Promise.all(names.map(async (name) => [name, await seedOf(job, name)] as const)));
  const initial = initialParameters(prepared);
  const trainer = new SharedTrainer(await trainerOf(prepared, dataOf));
  const examiner = heldOut === undefined ? trainer : await examinerOf(prepared, dataOf(0, 0), heldOut);
  const begun = await trainer.inTurn((own) => own.leave());
  const fresh = { trainer: { ...begun.trainer, parameters: new Map() } };
  const lessons: Lessons = { job, fragments, trainer, examiner, fresh, seeds, dataOf };
  const { stop, evaluation, seed, tokensPerStep } = settingsOf(prepared, { gatherS: 0, leaseS: leaseMs / 1_000 });
  return {
    learning: new Learning(lessons, initial, () => new SpillBuffer(WAITING_BYTES)),
    prepared: read.data.private ? { ...prepared, notices: [...prepared.notices, HOST_DATA_NOTICE] } : prepared,
    run: {
      outer: job.outer,
      steps: job.stop.steps,
      parameters: prepared.trainedCount,
      tokensPerStep: tokensPerStep!,
      leaseMs,
      // All islands would measure the same: it is done once.
      more: { stop, evaluation: { ...evaluation, parts: 1 }, seed: seed! },
    },
    close: async () => {
      await trainer.release();
      if (examiner !== trainer) await examiner.release();
    },
  };
}

/** Clients often have small batches, in which thousands of examples would take longer to measure than a round to train. */
async function examinerOf(
  { job, ...prepared }: OwnRun,
  data: ClientData,
  heldOut: (batch: number) => BatchList,
): Promise<SharedTrainer> {
  const batch = Math.max(EXAMINED_AT_ONCE, job.batch);
  const large = { ...prepared, job: { ...job, batch, inner: { ...job.inner, microBatches: 1 } } };
  return new SharedTrainer(await trainerOf(large, () => ({ ...data, heldOut: heldOut(batch) })));
}
const EXAMINED_AT_ONCE = 250;

/** Masks change nothing of a sum, and private data are dealt out like others: the run holds out a part of them for all. */
function simulated(job: Job, islands: number): Job {
  const { secureAggregation: _, differentialPrivacy, ...outer } = job.outer;
  const refuse = (what: string, remedy: string): never => {
    throw new HelioError('HELIO-1011', `The run cannot be simulated: ${what}.`, remedy);
  };
  if (isExternal(job)) refuse('its model and data are known to its islands alone', 'Simulate a model of ours.');
  if (isQuestion(job)) refuse('it asks a question, and trains nothing', 'Ask it: heliotrope serve FILE.');
  if (job.model.personal !== undefined)
    refuse('each of its islands ends with a model of its own (model.personal)', 'Leave model.personal out.');
  if (differentialPrivacy !== undefined || job.inner.differentialPrivacy !== undefined)
    refuse('noise (differentialPrivacy) is not', 'Leave it out to see what would be learned without noise.');
  return { ...job, islands, data: { ...job.data, private: false } as Job['data'], outer };
}

/** Of a real island, with as many threads as one that `heliotrope train` starts: so both come to the same numbers. */
async function trainerOf(prepared: OwnRun, dataOf: Lessons['dataOf']): Promise<LocalTrainer> {
  const { job, fragments, preparation } = prepared;
  const initial = initialParameters(prepared);
  const frozen = frozenFile(prepared);
  const sizes: DataSizes =
    preparation.kind === 'text'
      ? { kind: 'text', vocabularySize: prepared.tokenizer!.vocabularySize }
      : { kind: 'examples', shape: preparation.shape, outputs: preparation.outputs };
  const trainer = new LocalTrainer({
    runtime: async (device) => nodeRuntime(device),
    openData: async (_, seed) => ({ sizes, data: dataOf(0, seed) }),
    openBase: (base) => readSafetensors(base as Uint8Array, 'the base'),
    checkpoints: async () => undefined,
    say: () => {},
    close: () => {},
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
      base: frozen === null ? null : Buffer.concat([...frozen.pieces()]),
      threads: Math.max(1, Math.floor(availableParallelism() / job.islands)),
      device: 'cpu',
      stateFolder: '',
    },
    fragments.map((fragment) => pack(fragment, initial)),
  );
  return trainer;
}
