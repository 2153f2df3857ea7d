import type { Fragment } from '../../exchange/outer/fragments/fragments.ts';
import type { RlPrompts } from '../../exchange/protocol/rl.ts';
import { weightBytes } from '../../ml/inference/generate.ts';
import { type DataSizes, modelOf, quantizationOf } from '../../ml/layout/layout.ts';
import { isLanguage, type LanguageConfig, parametersOf } from '../../ml/models/model.ts';
import { DEFAULT_CACHE_BYTES, EmbeddedDecoder } from '../../ml/rl/embedded-decoder.ts';
import { type BatchDecoder, type GenerationProgress, sampleGroups } from '../../ml/rl/group-generator.ts';
import { countParameters, type ParameterArrays } from '../../ml/tensor/parameters.ts';
import { nullIfInterrupted } from '../../ml/training/step-interrupted.ts';
import { HelioError } from '../../util/errors.ts';
import { type Floats, hold, release, retain } from '../../util/floats.ts';
import { bytes } from '../../util/format.ts';
import type { Assignment, GeneratedGroups, IslandTrainer } from '../core/trainer-interface.ts';
import { openParameters, tensorsOf } from './assigned-parameters.ts';
import { MEMORY_SHARE } from './embedded-engine.ts';
import type { TrainerPlatform } from './local-trainer.ts';

export interface RolloutPlatform
  extends Pick<TrainerPlatform, 'runtime' | 'memoryBytes' | 'started' | 'say' | 'openBase'> {
  dataSizes(assignment: Assignment): DataSizes;
  /** Starts an engine other than the embedded one. Absent, or undefined as its result, selects the embedded engine. */
  otherDecoder?(request: DecoderRequest): Promise<OpenedDecoder | undefined>;
}

export interface DecoderRequest {
  readonly assignment: Assignment;
  readonly model: LanguageConfig;
  /** All parameters of the model. Frozen ones are read lazily from `assignment.base`. */
  readonly parameters: ParameterArrays;
}

export interface OpenedDecoder {
  readonly decoder: BatchDecoder;
  /** Whether the decoder computes in less than float32. */
  readonly quantized: boolean;
}

/** `generate` returns at the first token after this time, so that a pause or a power limit takes effect. */
const SLICE_MS = 400;

/** The engine side of a rollout island. It holds the policy and a KV cache, but no gradients, optimizer state or data. */
export class RolloutTrainer implements IslandTrainer {
  readonly #platform: RolloutPlatform;
  readonly #sliceMs: number;
  #engine: (OpenedDecoder & { readonly fragments: readonly Fragment[] }) | undefined;
  /** New parameters by fragment. They wait for the next request, because a group must come from a single version. */
  readonly #pending = new Map<number, Floats>();
  #current: { readonly request: RlPrompts; readonly passes: AsyncGenerator<GenerationProgress, void> } | undefined;
  #missingGroups = 0;
  #assignment: Assignment | undefined;
  /** The latest parameters by fragment, from which a suspended decoder starts again. */
  readonly #latest: Floats[] = [];

  constructor(platform: RolloutPlatform, sliceMs = SLICE_MS) {
    this.#platform = platform;
    this.#sliceMs = sliceMs;
  }

  /** If the owner needs the device before the model has loaded, the decoder begins suspended. */
  async prepare(assignment: Assignment, packed: readonly Floats[]): Promise<void> {
    this.#assignment = assignment;
    for (const [fragment, parameters] of packed.entries()) hold(this.#latest, fragment, parameters);
    await this.#start().catch(nullIfInterrupted);
  }

  async #start(): Promise<void> {
    const [platform, assignment] = [this.#platform, this.#assignment!];
    const model = modelOf(assignment.job, platform.dataSizes(assignment));
    if (!isLanguage(model)) throw unexpected('generate with a model that is not a language model');
    const { parameters, base } = openParameters(assignment, this.#latest, model, platform);
    try {
      const request = { assignment, model, parameters };
      const opened = (await platform.otherDecoder?.(request)) ?? (await openEmbeddedDecoder(platform, request));
      this.#engine = { ...opened, fragments: assignment.fragments };
    } finally {
      base?.close();
    }
  }

  async take(fragment: number, parameters: Floats): Promise<void> {
    release(this.#pending.get(fragment));
    this.#pending.set(fragment, retain(parameters));
    hold(this.#latest, fragment, parameters);
  }

  /** Frees the decoder. The host reassigns the prompts of a paused island, so no generation is continued. */
  async suspend(): Promise<void> {
    const decoder = this.#engine?.decoder;
    this.#engine = this.#current = undefined;
    await decoder?.release();
  }

  /** @throws StepInterrupted if the owner needs the device before the model has loaded */
  async resume(): Promise<void> {
    if (this.#engine === undefined) await this.#start();
  }

  async generate(next: RlPrompts | null): Promise<GeneratedGroups> {
    await this.resume();
    const endMs = performance.now() + this.#sliceMs;
    if (next !== null) await this.#begin(next);
    const { request, passes } = this.#current!;
    const groups: GeneratedGroups['groups'][number][] = [];
    let tokens = 0;
    do {
      const progress = (await passes.next()).value!;
      tokens += progress.tokens;
      for (const { prompt, completions } of progress.finished)
        groups.push({
          id: request.prompts[prompt]!.id,
          completions: completions.map(({ tokens, logProbs }) => ({ tokens: [...tokens], logProbs: [...logProbs] })),
        });
      this.#missingGroups -= progress.finished.length;
    } while (this.#missingGroups > 0 && performance.now() < endMs);
    return { groups, tokens, isDone: this.#missingGroups === 0, quantized: this.#engine!.quantized };
  }

  async #begin(request: RlPrompts): Promise<void> {
    const { decoder, fragments } = this.#engine!;
    for (const [fragment, parameters] of this.#pending) await decoder.load(tensorsOf(fragments[fragment]!, parameters));
    this.#dropPending();
    const { completions: count, maxTokens, temperature, stopTokens: stopIds } = request;
    const prompts = request.prompts.map(({ tokens: ids, seed }) => ({ ids, count, seed }));
    this.#current = { request, passes: sampleGroups(decoder, { prompts, maxTokens, temperature, stopIds }) };
    this.#missingGroups = prompts.length;
  }

  #dropPending(): void {
    for (const parameters of this.#pending.values()) release(parameters);
    this.#pending.clear();
  }

  async release(): Promise<void> {
    this.#dropPending();
    this.#latest.splice(0).forEach(release);
    await this.suspend();
  }

  // The coordinator has all the state of a rollout island, so there is no local checkpoint.
  async save(): Promise<void> {}
  async restore(): Promise<null> {
    return null;
  }
  async skipTo(runStep: number): Promise<number> {
    return runStep;
  }

  async step(): Promise<never> {
    throw unexpected('train');
  }
  async snapshot(): Promise<never> {
    throw unexpected('upload an update');
  }
  async evaluate(): Promise<never> {
    throw unexpected('compute a held-out loss');
  }
}

/** Memory of the process besides the weights and the KV cache. */
const RUNTIME_BYTES = 2 ** 28;

/** Holds the base as the run's learners do, or in int8 if float32 would not fit. */
async function openEmbeddedDecoder(
  platform: RolloutPlatform,
  { assignment, model, parameters }: DecoderRequest,
): Promise<OpenedDecoder> {
  const { job, threads, device } = assignment;
  if (device !== 'cpu') platform.say('generating on the CPU: generation on a GPU needs the PyTorch engine');
  const memoryBytes = platform.memoryBytes?.({ ...assignment, device: 'cpu' }) ?? Number.POSITIVE_INFINITY;
  const usableBytes = MEMORY_SHARE * memoryBytes - RUNTIME_BYTES;
  const preferred = quantizationOf(job, countParameters(parametersOf(model).filter(({ frozen }) => frozen === true)));
  const isTooLarge = weightBytes(model, preferred) > Math.max(usableBytes, MIN_QUANTIZED_BYTES);
  const quantization = isTooLarge ? 'int8' : preferred;
  if (quantization === 'int8')
    platform.say(
      `generating with int8 weights${preferred === 'int8' ? '' : `, to fit in ${bytes(memoryBytes)} of memory`}`,
    );
  const spareBytes = Math.max(MIN_CACHE_BYTES, usableBytes - weightBytes(model, quantization));
  // The cache of a token grows with the model, so a large model may use as much as its weights.
  const wantedBytes = Math.max(DEFAULT_CACHE_BYTES, weightBytes(model, 'int8'));
  const runtime = await platform.runtime('cpu', threads);
  const options = { runtime, model, threads, quantization, maxCacheBytes: Math.min(wantedBytes, spareBytes) };
  const decoder = await EmbeddedDecoder.create(options, parameters);
  platform.started?.({ name: 'embedded', device: 'CPU', precision: 'float32' });
  return { decoder, quantized: quantization === 'int8' };
}

/** Smaller weights or caches are not worth shrinking. */
const [MIN_QUANTIZED_BYTES, MIN_CACHE_BYTES] = [2 ** 26, 2 ** 25];

const unexpected = (what: string): HelioError =>
  new HelioError(
    'HELIO-4004',
    `The coordinator asked this rollout island to ${what}.`,
    'Both sides must run the same version of Heliotrope.',
  );
