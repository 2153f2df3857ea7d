import path from 'node:path';
import { nodeRuntime } from '../../../ml/engine/node-runtime.ts';
import type { Provider, Runtime } from '../../../ml/engine/session.ts';
import type { ModelConfig } from '../../../ml/models/model.ts';
import type { ParameterArrays } from '../../../ml/tensor/parameters.ts';
import { readSafetensors, type Safetensors } from '../../../ml/tensor/safetensors.ts';
import { openSafetensors } from '../../../ml/tensor/safetensors-file.ts';
import { BandwidthLimiter } from '../../../net/bandwidth-limiter.ts';
import type { DataSizes } from '../../core/layout.ts';
import type { Assignment } from '../../core/trainer-interface.ts';
import type { LoadedData } from '../../data/delivered-data.ts';
import type { IslandCheckpointStore } from '../../trainer/checkpoint.ts';
import type { TrainerPlatform } from '../../trainer/local-trainer.ts';
import type { Route } from '../../transport/route-search.ts';
import { openIslandData } from '../data/island-data.ts';
import { PieceFiles, piecesIn } from '../data/piece-files.ts';
import { type Preparation, tokenizerOf } from '../data/preparation.ts';
import { checkpointFolder } from '../storage/checkpoint-folder.ts';
import { DataRequests } from '../transport/data-requests.ts';
import { saveOwnModel } from './personal-model.ts';

/** Settings for downloading and caching training data from the coordinator. */
export interface Delivery {
  readonly routes: readonly Route[];
  readonly patienceMs: number;
  readonly cacheBytes: number;
  /** Shared state of the process's download bandwidth limiter, if there is a cap. */
  readonly down?: SharedArrayBuffer | undefined;
}

/** Trainer platform for Node: the file system and native ONNX Runtime. */
export class NodeTrainerPlatform implements TrainerPlatform {
  readonly #onProgress: (share: number) => void;
  readonly #say: (sentence: string) => void;
  #delivery: Delivery = { routes: [], patienceMs: 0, cacheBytes: 0 };
  #requests: DataRequests | undefined;

  /** @param onProgress called with the fraction of a large text that has been tokenized */
  constructor(onProgress: (share: number) => void = () => {}, say: (sentence: string) => void = () => {}) {
    this.#onProgress = onProgress;
    this.#say = say;
  }

  /** Call before opening data that the coordinator delivers. */
  useDelivery(delivery: Delivery): void {
    this.#delivery = delivery;
  }

  async runtime(device: Provider): Promise<Runtime> {
    return nodeRuntime(device);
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
    return { sizes: sizesOf(preparation), data: loaded };
  }

  openBase(base: NonNullable<Assignment['base']>): Safetensors {
    return 'file' in base
      ? openSafetensors(base.file)
      : readSafetensors(base, 'the base model sent by the coordinator');
  }

  async checkpoints({ stateFolder }: Assignment): Promise<IslandCheckpointStore> {
    return checkpointFolder(stateFolder);
  }

  keepModel(assignment: Assignment, model: ModelConfig, parameters: ParameterArrays): string {
    return saveOwnModel(assignment, model, parameters);
  }

  say(sentence: string): void {
    this.#say(sentence);
  }

  close(): void {
    this.#requests?.close();
  }
}

const sizesOf = (preparation: Preparation): DataSizes =>
  preparation.kind === 'text'
    ? { kind: 'text', vocabularySize: tokenizerOf(preparation).vocabularySize }
    : { kind: 'examples', shape: preparation.shape, outputs: preparation.outputs };
