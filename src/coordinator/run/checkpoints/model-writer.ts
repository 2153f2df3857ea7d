import path from 'node:path';
import { isLanguage, parametersOf } from '../../../ml/models/model.ts';
import type { BaseStorage } from '../../../ml/models/quantization.ts';
import { removeShards, SHARD_BYTES, type Sharding, savedWeightBytes } from '../../../ml/models/shards.ts';
import { elementsOf, type ParameterArrays, trainable } from '../../../ml/tensor/parameters.ts';
import { copyTensor, sourceOf } from '../../../ml/tensor/tensor-source.ts';
import { callInThreads } from '../../../util/threads.ts';
import { writeWithChecksums } from '../../run-folder/written-checksums.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import type { MergeRequest } from './merge-thread.ts';
import { savingTrained } from './save-model.ts';

/** The threads share one copy of the trained weights. More of them are read piece by piece, in one thread. */
const MAX_SHARED_PARAMETERS = 2 ** 28;

/** The SHA-256 of large weight files in hexadecimal, by their paths. */
type Checksums = ReadonlyMap<string, string>;

/** Saves a run's final model while the process keeps answering. An adapter is merged into several shards at once. */
export class ModelWriter {
  readonly #folder: string;
  readonly #prepared: PreparedRun;
  readonly #parameters: ParameterArrays;
  readonly #say: (sentence: string) => void;
  readonly #shardBytes: number;
  #saved: { readonly format: BaseStorage['format']; readonly checksums: Promise<Checksums> } | undefined;

  constructor(
    folder: string,
    prepared: PreparedRun,
    parameters: ParameterArrays,
    say: (sentence: string) => void,
    shardBytes: number = SHARD_BYTES,
  ) {
    this.#folder = folder;
    this.#prepared = prepared;
    this.#parameters = parameters;
    this.#say = say;
    this.#shardBytes = shardBytes;
  }

  /** Writes the model, unless the last call has merged it into the same base. @throws as `savingTrained` */
  save(mergeInto: BaseStorage): Promise<Checksums> {
    if (this.#saved?.format === mergeInto.format) return this.#saved.checksums;
    if (this.#saved !== undefined) removeShards(this.#folder);
    this.#saved = { format: mergeInto.format, checksums: this.#write(mergeInto) };
    return this.#saved.checksums;
  }

  async #write(mergeInto: BaseStorage): Promise<Checksums> {
    const [folder, shardBytes, merged] = [this.#folder, this.#shardBytes, new Map<string, string>()];
    const { model, job, dataFolder, trainedCount } = this.#prepared;
    let sharding: Sharding = { bytes: shardBytes };
    // An earlier model is replaced shard by shard, for which the disk has room.
    const mayUseThreads = trainedCount <= MAX_SHARED_PARAMETERS && savedWeightBytes(folder) === 0;
    if (model !== null && isLanguage(model) && model.lora !== undefined && mayUseThreads) {
      const writeAll = async (names: readonly string[]): Promise<void> => {
        const jobModel = { ...job.model, baseSha256: undefined };
        const trained = this.#sharedTrained();
        const request: MergeRequest = { folder, dataFolder, jobModel, model, trained, mergeInto, shardBytes };
        const calls = names.map((name) => [request, name]);
        const sums = await callInThreads<string>(new URL('./merge-thread', import.meta.url), 'writeShard', calls);
        for (const [i, name] of names.entries()) merged.set(path.join(folder, name), sums[i]!);
      };
      sharding = { ...sharding, writeAll };
    }
    const writing = savingTrained(folder, this.#prepared, this.#parameters, this.#say, mergeInto, sharding);
    return new Map([...(await writeWithChecksums(writing)), ...merged]);
  }

  #sharedTrained(): ReadonlyMap<string, Float32Array> {
    return new Map(
      trainable(parametersOf(this.#prepared.model!)).map((spec) => {
        const values = new Float32Array(new SharedArrayBuffer(4 * elementsOf(spec)));
        copyTensor(sourceOf(this.#parameters, spec.name, spec.shape), values);
        return [spec.name, values];
      }),
    );
  }
}
