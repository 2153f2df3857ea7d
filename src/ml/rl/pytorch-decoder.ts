import { keyValueWidth, type LanguageConfig, parametersOf } from '../models/model.ts';
import { EngineChannel } from '../pytorch/engine-channel.ts';
import type { PyTorchChoice } from '../pytorch/engine-choice.ts';
import { sendTensors, sourcesIn } from '../pytorch/tensor-transfer.ts';
import { type ParameterArrays, trainable } from '../tensor/parameters.ts';
import type { BatchDecoder, SampledToken } from './group-generator.ts';

export interface PyTorchDecoderOptions {
  /** The resolved run file, from which Python builds `model`. */
  readonly job: object;
  readonly model: LanguageConfig;
  /** Safetensors file with the frozen weights, if the model has any. */
  readonly baseFile?: string | undefined;
  readonly threads: number;
  /** As in `PyTorchTrainerOptions`. */
  readonly mustYield?: (() => boolean) | undefined;
}

/** The hardware that the Python process found, and the settings that it chose. */
export interface PyTorchDecoderFacts {
  readonly deviceName: string;
  readonly precision: 'float32' | 'bfloat16';
  readonly isInt8: boolean;
  /** Absent if the whole base is in memory. */
  readonly streaming?: { readonly layers: number; readonly notices: readonly string[] };
}

/** Batched decoding in a PyTorch process (python/src/heliotrope/engine/generation.py), on one device. */
export class PyTorchDecoder implements BatchDecoder {
  readonly contextLength: number;
  readonly vocabularySize: number;
  readonly facts: PyTorchDecoderFacts;
  readonly #channel: EngineChannel;
  readonly #shapes: ReadonlyMap<string, readonly number[]>;
  /** Rows that the next request removes first. */
  #dropped: number[] = [];

  private constructor(channel: EngineChannel, model: LanguageConfig, facts: PyTorchDecoderFacts) {
    this.contextLength = model.contextLength;
    this.vocabularySize = model.vocabularySize;
    this.facts = facts;
    this.#channel = channel;
    this.#shapes = shapesOf(model);
  }

  /**
   * @param parameters the trainable parameters; others are ignored
   * @throws HelioError as `PyTorchTrainer.create` does
   */
  static async create(
    choice: PyTorchChoice,
    { job, model, baseFile, threads, mustYield }: PyTorchDecoderOptions,
    parameters: ParameterArrays,
  ): Promise<PyTorchDecoder> {
    return EngineChannel.start({ ...choice, gpus: 1 }, mustYield, async (channel) => {
      const { header } = await channel.request({
        op: 'create',
        generates: true,
        job,
        vocabulary: model.vocabularySize,
        baseFile: baseFile ?? null,
        threads,
        device: choice.device,
        tensors: Object.fromEntries(shapesOf(model)),
        cacheElementsPerToken: 2 * model.layers * keyValueWidth(model),
      });
      const decoder = new PyTorchDecoder(channel, model, header.facts as PyTorchDecoderFacts);
      await decoder.load(parameters);
      return decoder;
    });
  }

  load(parameters: ParameterArrays): Promise<void> {
    return sendTensors(this.#channel, { op: 'write' }, sourcesIn(parameters, this.#shapes));
  }

  async reset(sequences: number, maxLength: number, temperature: number): Promise<number> {
    this.#dropped = [];
    const { header } = await this.#channel.request({ op: 'reset', sequences, maxLength, temperature });
    return header.rows as number;
  }

  prefill(prompt: readonly number[], draws: readonly number[]): Promise<readonly SampledToken[]> {
    return this.#sample('prefill', prompt, draws);
  }

  drop(row: number): void {
    this.#dropped.push(row);
  }

  decode(tokens: readonly number[], draws: readonly number[]): Promise<readonly SampledToken[]> {
    return this.#sample('decode', tokens, draws);
  }

  release(): Promise<void> {
    return this.#channel.close();
  }

  async #sample(op: string, tokens: readonly number[], draws: readonly number[]): Promise<readonly SampledToken[]> {
    const { header, payload } = await this.#channel.request({ op, tokens, draws, dropped: this.#dropped.splice(0) });
    const logProbs = new Float32Array(payload.buffer);
    return (header.tokens as readonly number[]).map((token, row) => ({ token, logProb: logProbs[row]! }));
  }
}

const shapesOf = (model: LanguageConfig): ReadonlyMap<string, readonly number[]> =>
  new Map(trainable(parametersOf(model)).map(({ name, shape }) => [name, shape]));
