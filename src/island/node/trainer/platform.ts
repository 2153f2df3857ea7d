import { existsSync, readdirSync, rmSync } from 'node:fs';
import path from 'node:path';
import { stringify } from 'yaml';
import { mapData, withOwnData } from '../../../data/loading/data-access.ts';
import { type Preparation, preparationFileText, tokenizerOf } from '../../../data/loading/preparation.ts';
import { isWebFile } from '../../../data/loading/web-files.ts';
import { reportTable } from '../../../data/tables/column-report.ts';
import { columnWarnings } from '../../../data/tables/column-warnings.ts';
import { BandwidthLimiter } from '../../../exchange/net/bandwidth-limiter.ts';
import type { StepLedger } from '../../../exchange/privacy/ledger/site-ledger.ts';
import type { EngineReport } from '../../../exchange/protocol/engine-report.ts';
import { pyTorchReason } from '../../../exchange/protocol/run-file/requirements.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { physicalMemoryBytes } from '../../../ml/engine/machine-memory.ts';
import { nodeRuntime } from '../../../ml/engine/node-runtime.ts';
import type { Provider, Runtime } from '../../../ml/engine/session.ts';
import type { DataSizes } from '../../../ml/layout/layout.ts';
import { expandPublished } from '../../../ml/models/dequantize.ts';
import { saveWeights } from '../../../ml/models/hugging-face.ts';
import { inOriginalUnits } from '../../../ml/models/mlp.ts';
import type { ModelConfig } from '../../../ml/models/model.ts';
import { openShards } from '../../../ml/models/shards.ts';
import { type EngineChoice, FALLBACK_NOTICE, type PyTorchChoice } from '../../../ml/pytorch/engine-choice.ts';
import type { PyTorchFacts, PyTorchTrainer } from '../../../ml/pytorch/pytorch-trainer.ts';
import { PyTorchPolicy } from '../../../ml/rl/pytorch-policy.ts';
import { countParameters, type ParameterArrays, type ParameterSpec } from '../../../ml/tensor/parameters.ts';
import { readSafetensors, type Safetensors } from '../../../ml/tensor/safetensors.ts';
import { openSafetensors } from '../../../ml/tensor/safetensors-file.ts';
import type { TensorSource } from '../../../ml/tensor/tensor-source.ts';
import { StepInterrupted } from '../../../ml/training/step-interrupted.ts';
import type { TrainerOptions } from '../../../ml/training/trainer.ts';
import { HelioError } from '../../../util/errors.ts';
import { streamPiecesAtomic, writeFileAtomic } from '../../../util/files.ts';
import type { NoticeCode, Say } from '../../../util/notices.ts';
import type { IslandCheckpointStore } from '../../core/checkpoint-store.ts';
import type { Assignment } from '../../core/trainer-interface.ts';
import type { LoadedData } from '../../data/delivered-data.ts';
import { storedSteps } from '../../features/dp-sgd/stored-steps.ts';
import type { EngineRequest, TrainerPlatform } from '../../trainer/local-trainer.ts';
import type { DecoderRequest, OpenedDecoder, RolloutPlatform } from '../../trainer/rollout-trainer.ts';
import type { Route } from '../../transport/route-search.ts';
import { openIslandData } from '../data/island-data.ts';
import { PieceFiles, piecesIn } from '../data/piece-files.ts';
import { PrivacyLedger } from '../ledger/privacy-ledger.ts';
import { DataRequests } from '../transport/data-requests.ts';
import { pyTorchDecoderFor, pyTorchEngineFor } from './pytorch-engine.ts';
import { quantizeInThreads } from './quantize-in-threads.ts';

/** Fewer weights are quantized in less time than a thread needs to start. */
const MIN_THREAD_PARAMETERS = 20e6;

/** Checkpoint store in a folder, which need not exist yet. */
export const checkpointFolder = (folder: string): IslandCheckpointStore => ({
  async names() {
    try {
      return readdirSync(folder);
    } catch {
      return [];
    }
  },
  write: (name, file) => streamPiecesAtomic(path.join(folder, name), file.pieces()),
  open: async (name) => openSafetensors(path.join(folder, name)),
  remove: async (name) => rmSync(path.join(folder, name), { force: true }),
});

/** Settings for downloading and caching training data from the coordinator. */
export interface Delivery {
  readonly routes: readonly Route[];
  readonly patienceMs: number;
  readonly cacheBytes: number;
  /** Shared state of the process's download bandwidth limiter, if there is a cap. */
  readonly down?: SharedArrayBuffer | undefined;
}

/** Trainer platform for Node: the file system and native ONNX Runtime. */
export class NodeTrainerPlatform implements TrainerPlatform, RolloutPlatform {
  readonly #onProgress: (share: number) => void;
  readonly #say: Say;
  #delivery: Delivery = { routes: [], patienceMs: 0, cacheBytes: 0 };
  #engine: EngineChoice = { kind: 'embedded' };
  #requests: DataRequests | undefined;
  #gpuMemoryBytes = Number.POSITIVE_INFINITY;
  suspendable: TrainerPlatform['suspendable'];
  /** Whether the owner needs the machine now. An engine that is starting then ends with `StepInterrupted`. */
  mustYield: () => boolean = () => false;
  started: (report: EngineReport) => void = () => {};

  /** @param onProgress called with the fraction of a large text that has been tokenized */
  constructor(onProgress: (share: number) => void = () => {}, say: Say = () => {}) {
    this.#onProgress = onProgress;
    this.#say = say;
  }

  /** Call before opening data that the coordinator delivers. */
  useDelivery(delivery: Delivery): void {
    this.#delivery = delivery;
  }

  /** Call when the route has gone silent, as after a change of address. A request on it would wait for its timeout. */
  dropDataConnections(): void {
    this.#requests?.close();
  }

  /** Call before preparing on WebGPU, which does not report its memory. */
  useGpuMemory(bytes: number): void {
    this.#gpuMemoryBytes = bytes;
  }

  memoryBytes({ job, data, device }: Assignment): number {
    // Islands that read the run folder are started by `train`, all on this machine.
    const islands = data.access.kind === 'shared' ? job.islands : 1;
    return (
      Math.min(physicalMemoryBytes(), device === 'webgpu' ? this.#gpuMemoryBytes : Number.POSITIVE_INFINITY) / islands
    );
  }

  useEngine(engine: EngineChoice): void {
    this.#engine = engine;
  }

  otherEngine(request: EngineRequest): Promise<PyTorchTrainer | undefined> {
    return this.#startPyTorch(request.assignment.job, (choice) =>
      pyTorchEngineFor(choice, request, this.#say, this.mustYield),
    );
  }

  async otherDecoder(request: DecoderRequest): Promise<OpenedDecoder | undefined> {
    const decoder = await this.#startPyTorch(request.assignment.job, (choice) =>
      pyTorchDecoderFor(choice, request, this.#say, this.mustYield),
    );
    return decoder && { decoder, quantized: decoder.facts.isInt8 || decoder.facts.precision !== 'float32' };
  }

  /** @returns undefined if the embedded engine was chosen, or if PyTorch fails and may fall back to it */
  async #startPyTorch<E extends { readonly facts: Pick<PyTorchFacts, 'deviceName' | 'precision'> }>(
    job: Job,
    start: (choice: PyTorchChoice) => Promise<E>,
  ): Promise<E | undefined> {
    const reason = pyTorchReason(job);
    if (this.#engine.kind === 'embedded') {
      if (reason === undefined) return undefined;
      throw new HelioError(
        'HELIO-2003',
        `PyTorch is needed, because ${reason}.`,
        'Train with `heliotrope join`, which selects it.',
      );
    }
    try {
      const engine = await start(this.#engine);
      this.started({
        name: 'pytorch',
        device: engine.facts.deviceName.slice(0, 64),
        precision: engine.facts.precision,
      });
      return engine;
    } catch (error) {
      if (this.#engine.fallBack !== true || reason !== undefined || !(error instanceof HelioError)) throw error;
      this.#say(`${FALLBACK_NOTICE} ${error.what}`, 'engine-fallback');
      return undefined;
    }
  }

  async otherPolicy(request: EngineRequest): Promise<PyTorchPolicy | undefined> {
    // Rollouts are checked against the learner's log-probabilities, so it computes in float32.
    const { job } = request.assignment;
    const inner = { ...job.inner, precision: 'float32' } as const;
    const assignment = { ...request.assignment, job: { ...job, inner } };
    const trainer = await this.otherEngine({ ...request, assignment, exact: true });
    return trainer === undefined ? undefined : new PyTorchPolicy(trainer);
  }

  async runtime(device: Provider): Promise<Runtime> {
    return nodeRuntime(device);
  }

  quantizer({ base, threads }: Assignment, specs: readonly ParameterSpec[]): TrainerOptions['quantize'] {
    if (base === null || !('file' in base) || countParameters(specs) < MIN_THREAD_PARAMETERS) return undefined;
    // Other threads would not stop when the owner needs the machine.
    if (threads === 1 || this.suspendable !== undefined) return undefined;
    return () => quantizeInThreads(base.file, specs, threads);
  }

  async openData(
    { job, data, stateFolder, preparation: text }: Assignment,
    seed: number,
  ): Promise<{ readonly sizes: DataSizes; readonly data: LoadedData }> {
    const { routes, patienceMs, cacheBytes, down } = this.#delivery;
    const turns = down === undefined ? undefined : new BandwidthLimiter(down);
    this.#requests?.close();
    const requests = new DataRequests(routes, turns);
    this.#requests = requests;
    const preparation = JSON.parse(text) as Preparation;
    const loaded = await openIslandData(
      job,
      preparation,
      { ...data, seed },
      {
        cache: path.join(stateFolder, 'tokens'),
        onProgress: this.#onProgress,
        downloads: { folder: path.join(piecesIn(stateFolder), 'files'), mostBytes: cacheBytes, down: turns },
      },
      {
        get: (at, headers) => requests.get(at, headers),
        store: new PieceFiles(piecesIn(stateFolder), cacheBytes, this.#say),
        say: this.#say,
        patienceMs,
      },
    );
    if (data.access.kind === 'own' && preparation.kind === 'table') {
      const columns = await reportTable(data.access.paths, preparation.layout, preparation.scaling);
      for (const warning of columnWarnings(columns)) this.#say(warning);
    }
    return { sizes: sizesOf(preparation), data: loaded };
  }

  dataSizes({ job, preparation }: Assignment): DataSizes {
    // A base model's configuration has its vocabulary size, which saves loading the tokenizer.
    if (job.model.config !== undefined && job.model.classifier === undefined)
      return { kind: 'text', vocabularySize: 0 };
    return sizesOf(JSON.parse(preparation) as Preparation);
  }

  openBase(base: NonNullable<Assignment['base']>): Safetensors {
    if ('file' in base && !existsSync(base.file))
      throw new HelioError(
        'HELIO-3004',
        `The base model ${base.file} was deleted while the island was starting, perhaps by \`heliotrope cache clear\`.`,
        'Start the island again; it downloads the base.',
      );
    const opened =
      'file' in base ? openShards(base.file) : readSafetensors(base, 'the base model sent by the coordinator');
    const expanded = expandPublished(opened, 'the base model');
    const tensors = [...expanded].map(([name, each]) => [name, interruptible(each, this.mustYield)] as const);
    return { ...opened, tensors: new Map(tensors) };
  }

  async checkpoints({ stateFolder }: Assignment): Promise<IslandCheckpointStore> {
    return checkpointFolder(stateFolder);
  }

  async stepLedger({ run, job, data: { access }, stateFolder }: Assignment): Promise<StepLedger | undefined> {
    if (access.kind !== 'own' || access.ledger === undefined) return undefined;
    const earlier = await storedSteps(checkpointFolder(stateFolder)).spent();
    return new PrivacyLedger(access.ledger).stepsOf(run, job.inner.differentialPrivacy!, earlier);
  }

  keepModel(assignment: Assignment, model: ModelConfig, parameters: ParameterArrays): string {
    return saveOwnModel(assignment, model, parameters);
  }

  say(sentence: string, code?: NoticeCode): void {
    this.#say(sentence, code);
  }

  close(): void {
    this.#requests?.close();
  }
}

/** The embedded engine loads a base without returning to the event loop, so only its reads can stop it. */
function interruptible(source: TensorSource, mustYield: () => boolean): TensorSource {
  const checked =
    <A extends unknown[], R>(read: (...args: A) => R) =>
    (...args: A): R => {
      if (mustYield()) throw new StepInterrupted();
      return read(...args);
    };
  const readInto = source.readInto?.bind(source);
  return { ...source, read: checked(source.read.bind(source)), ...(readInto && { readInto: checked(readInto) }) };
}

const sizesOf = (preparation: Preparation): DataSizes =>
  preparation.kind === 'text'
    ? { kind: 'text', vocabularySize: tokenizerOf(preparation).vocabularySize }
    : { kind: 'examples', shape: preparation.shape, outputs: preparation.outputs };

/**
 * Saves a site's personalized model in the layout of a finished run, which `eval` and `export` can open. Its run file
 * points to the site's own data and omits `model.personal`, because the model is complete.
 * @returns the folder
 */
export function saveOwnModel(
  { stateFolder, job, data, preparation: text }: Assignment,
  model: ModelConfig,
  parameters: ParameterArrays,
): string {
  const folder = path.join(stateFolder, 'model');
  const preparation = JSON.parse(text) as Preparation;
  const scaling = preparation.kind === 'table' ? preparation.targetScaling : undefined;
  const inUnits = scaling !== undefined && model.architecture === 'mlp';
  saveWeights(folder, { model, parameters: inUnits ? inOriginalUnits(model, parameters, scaling) : parameters });
  writeFileAtomic(path.join(folder, 'preparation.json'), preparationFileText(preparation));
  const { personal: _, ...whole } = job.model;
  writeFileAtomic(path.join(folder, 'run.yaml'), stringify({ ...withFiles(job, data.access), model: whole }));
  return folder;
}

/** The job with absolute paths to the files that this site trained on. */
function withFiles(job: Job, access: Assignment['data']['access']): Job {
  if (access.kind === 'delivered') return job;
  const [named, from] =
    access.kind === 'own'
      ? [withOwnData(job, access.paths), process.cwd()]
      : [{ ...job, data: access.data }, access.folder];
  return mapData(named, (file) => (isWebFile(file) ? file : path.resolve(from, file)));
}
