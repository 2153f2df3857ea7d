import type { StepLedger } from '../../exchange/privacy/ledger/site-ledger.ts';
import { digest } from '../../exchange/protocol/hash.ts';
import { assignsWork } from '../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { type DataSizes, modelOf, trainingOf } from '../../ml/layout/layout.ts';
import { type ModelConfig, parametersOf } from '../../ml/models/model.ts';
import { countParameters, type ParameterArrays, trainable } from '../../ml/tensor/parameters.ts';
import type { Safetensors } from '../../ml/tensor/safetensors.ts';
import type { TrainerOptions } from '../../ml/training/trainer.ts';
import type { TrainingEngine } from '../../ml/training/training-engine.ts';
import { HelioError } from '../../util/errors.ts';
import type { Floats } from '../../util/floats.ts';
import type { Say } from '../../util/notices.ts';
import type { IslandCheckpointStore } from '../core/checkpoint-store.ts';
import type { Assignment } from '../core/trainer-interface.ts';
import type { LoadedData } from '../data/delivered-data.ts';
import { PrivateExamples } from '../features/dp-sgd/dp-sgd.ts';
import { recordingOf } from '../features/verification/retained-steps.ts';
import { openParameters } from './assigned-parameters.ts';
import { createEmbeddedEngine, type EmbeddedEnginePlatform } from './embedded-engine.ts';

/** Opens an island's data, parameters, checkpoints and engine for a run. */

/** Platform services that a trainer needs, implemented for Node and for browsers. */
export interface TrainerPlatform extends EmbeddedEnginePlatform {
  /** Creates an engine other than the embedded one. Absent, or undefined as its result, selects the embedded engine. */
  otherEngine?(request: EngineRequest): Promise<TrainingEngine | undefined>;
  /** Starts the engine in a wrapper that can suspend it. Absent if the island never frees its engine. */
  suspendable?: ((request: EngineRequest, start: StartEngine) => Promise<TrainingEngine>) | undefined;
  /** @param seed the island's data-order seed, from {@link seedOf} */
  openData(assignment: Assignment, seed: number): Promise<{ readonly sizes: DataSizes; readonly data: LoadedData }>;
  openBase(base: NonNullable<Assignment['base']>): Safetensors;
  /** The checkpoint store for this run; undefined if the platform has no storage. */
  checkpoints(assignment: Assignment): Promise<IslandCheckpointStore | undefined>;
  /** The privacy ledger for DP-SGD on a site's own data; undefined for the host's data. */
  stepLedger?(assignment: Assignment): Promise<StepLedger | undefined>;
  /** Saves the island's full personalized model, if the platform can. @returns its folder */
  keepModel?(assignment: Assignment, model: ModelConfig, parameters: ParameterArrays): string;
  close(): void;
}

export interface EngineRequest {
  readonly assignment: Assignment;
  readonly sizes: DataSizes;
  readonly options: Omit<TrainerOptions, 'runtime'>;
  /** All parameters of the model. Frozen ones are read lazily from `assignment.base`. */
  readonly parameters: ParameterArrays;
  /** Forbids the engine to choose a lower precision than the run's. */
  readonly exact?: boolean;
}

export type StartEngine = (request: EngineRequest) => Promise<TrainingEngine>;

/** A trainer's state once it is prepared for a run. */
export interface PreparedWork {
  readonly assignment: Assignment;
  readonly model: ModelConfig;
  /** Names of the parameters that never leave this island. */
  readonly personal: readonly string[];
  readonly trainer: TrainingEngine;
  readonly data: LoadedData;
  readonly checkpoints: IslandCheckpointStore | undefined;
  readonly examples: PrivateExamples | undefined;
}

export async function prepareWork(
  assignment: Assignment,
  packed: readonly Floats[],
  platform: TrainerPlatform,
): Promise<PreparedWork> {
  const { job, island, threads } = assignment;
  const seed = await seedOf(job, island);
  const { sizes, data } = await platform.openData(assignment, seed);
  const model = modelOf(job, sizes);
  const { parameters, trained, personal, base } = openParameters(assignment, packed, model, platform);
  const checkpoints = await platform.checkpoints(assignment);
  const examples = await privateExamples(assignment, model, data, checkpoints, platform);
  const trainer = await createEngine(platform, {
    assignment,
    sizes,
    parameters,
    options: {
      ...trainingOf(job, model),
      // With DP, use a secret seed: a row's dropout mask would otherwise reveal the rest of its batch to the host.
      ...(examples === undefined ? { seed } : { seed: secretSeed(), privacy: examples.gradients }),
      threads,
      recording: assignment.commits === true ? recordingOf(assignment.fragments[0]!) : undefined,
    },
  }).finally(() => base?.close());
  // Evaluation uses the coordinator's parameters until the next merge.
  await trainer.write(trained);
  return {
    // The trainer now holds the base weights, so drop the reference to their source.
    assignment: { ...assignment, base: null },
    model,
    personal,
    trainer,
    data,
    checkpoints,
    examples,
  };
}

function createEngine(platform: TrainerPlatform, request: EngineRequest): Promise<TrainingEngine> {
  const start: StartEngine = async (each) =>
    (await platform.otherEngine?.(each)) ?? createEmbeddedEngine(platform, each);
  return platform.suspendable?.(request, start) ?? start(request);
}

const secretSeed = (): number => {
  const [low, high] = crypto.getRandomValues(new Uint32Array(2));
  return low! + 2 ** 32 * (high! >>> 12);
};

/** Sets up DP-SGD if the run uses example-level differential privacy. */
async function privateExamples(
  assignment: Assignment,
  model: ModelConfig,
  { examples }: LoadedData,
  place: IslandCheckpointStore | undefined,
  platform: TrainerPlatform,
): Promise<PrivateExamples | undefined> {
  const { job } = assignment;
  if (job.inner.differentialPrivacy === undefined) return undefined;
  if (examples === undefined)
    throw new HelioError(
      'HELIO-4004',
      'The run uses example-level differential privacy, but its text is packed, so there are no separate examples.',
      'The host must set data.packing to false.',
    );
  const trained = countParameters(trainable(parametersOf(model)));
  const random = (into: Uint8Array<ArrayBuffer>): void => void crypto.getRandomValues(into);
  const ledger = await platform.stepLedger?.(assignment);
  const say: Say = (sentence, code) => platform.say(sentence, code);
  return PrivateExamples.open({ job, examples, trained, ledger, place, random, say });
}

/**
 * Seeds an island's batch order and dropout. It differs between islands on one shard, and survives restarts. In a run
 * with one data order, all islands have the seed of the first island that `heliotrope train` starts.
 */
export async function seedOf(job: Job, island: string): Promise<number> {
  const hash = await digest(new TextEncoder().encode(`${job.seed} ${assignsWork(job) ? 'island-1' : island}`));
  return new DataView(hash.buffer).getUint32(0, true);
}
