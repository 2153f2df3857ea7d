import { type EncodedTask, encodeTask } from '../../../data/tasks/encode-task.ts';
import type { Task } from '../../../data/tasks/task.ts';
import { configOf } from '../../../data/tokenizer/special-tokens.ts';
import {
  type InferenceOptions,
  openInference,
  requireEngineFor,
  withFullContext,
} from '../../../ml/engine-choice/open-inference.ts';
import type { InferenceEngine } from '../../../ml/inference/inference-engine.ts';
import { scoreTask, type TaskResult } from '../../../ml/inference/score-task.ts';
import type { OpenedModel } from '../../../ml/models/hugging-face.ts';
import { isLanguage, type LanguageConfig, parametersOf, titleOf } from '../../../ml/models/model.ts';
import { type FolderTokenizer, loadFolderTokenizer } from '../../../ml/models/tokenizer-files.ts';
import { initializeParameters } from '../../../ml/tensor/parameters.ts';
import { HelioError } from '../../../util/errors.ts';
import { openModel, tokenizerFolderOf } from '../../config/model-chain.ts';

type ScorerOptions = Pick<InferenceOptions, 'device' | 'notify'>;

/** Scores a model folder on tasks, in float32. As in lm-eval, prompts may use the model's full context. */
export class TaskScorer {
  readonly #model: LanguageConfig;
  readonly #opened: OpenedModel;
  readonly #files: FolderTokenizer;
  readonly #initialSeed: number | undefined;
  readonly #options: ScorerOptions;
  #loaded: { readonly engine: InferenceEngine; readonly contextLength: number } | undefined;

  /**
   * @param initialSeed score the random weights that a run with this seed starts from, instead of the folder's
   * @throws HelioError HELIO-1006 unless the folder holds a language model, HELIO-2003 if it needs a missing PyTorch
   */
  constructor(folder: string, initialSeed?: number, options: ScorerOptions = {}) {
    this.#opened = openModel(folder);
    try {
      const { model } = this.#opened;
      if (!isLanguage(model))
        throw new HelioError(
          'HELIO-1006',
          `${folder} is a ${titleOf(model)}, and tasks need a language model.`,
          'Use --data instead.',
        );
      requireEngineFor(model);
      this.#options = options;
      this.#model = model;
      this.#files = loadFolderTokenizer(tokenizerFolderOf(folder));
      this.#initialSeed = initialSeed;
    } catch (error) {
      this.#opened.close();
      throw error;
    }
  }

  /** Notices about parts of the model that were converted or left unused when it was opened. */
  get notices(): readonly string[] {
    return this.#opened.notices ?? [];
  }

  /** Checks the task against the model, without reading any weights. */
  encode(task: Task): EncodedTask {
    const encoded = encodeTask(task, this.#files.tokenizer, withFullContext(this.#model).contextLength);
    const penalty = configOf(this.#files.beside, 'generation_config.json').repetition_penalty ?? 1;
    if (task.kind === 'choice' || penalty === 1) return encoded;
    const notice = `${task.name}: decoding is greedy. lm-eval also applies the model's repetition_penalty, so its texts may differ.`;
    return { ...encoded, notices: [...encoded.notices, notice] };
  }

  /** @throws HelioError HELIO-2003 if the model does not fit in memory */
  async score(task: EncodedTask, onProgress?: (share: number) => void): Promise<TaskResult> {
    const model = withFullContext(this.#model, maxLengthOf(task));
    if (this.#loaded === undefined || this.#loaded.contextLength < model.contextLength) {
      await this.#unload();
      const parameters =
        this.#initialSeed === undefined
          ? this.#opened.parameters
          : initializeParameters(parametersOf(model), this.#initialSeed);
      const engine = await openInference(model, parameters, { ...this.#options, purpose: 'scores' });
      this.#loaded = { engine, contextLength: model.contextLength };
    }
    try {
      return await scoreTask(this.#loaded.engine, this.#files.tokenizer, task, onProgress);
    } catch (error) {
      // PyTorch exits after a failure, so the next task starts it again.
      await this.#unload();
      throw error;
    }
  }

  close(): Promise<void> {
    this.#opened.close();
    return this.#unload();
  }

  async #unload(): Promise<void> {
    await this.#loaded?.engine.release();
    this.#loaded = undefined;
  }
}

const maxLengthOf = (task: EncodedTask): number =>
  task.kind === 'choice'
    ? task.items.flat().reduce((max, { ids }) => Math.max(max, ids.length - 1), 0)
    : task.items.reduce((max, ids) => Math.max(max, ids.length), 0) + task.maxTokens;
