import { setImmediate as nextTurn } from 'node:timers/promises';
import { tokenizerFolderOf } from '../../coordinator/config/model-chain.ts';
import { type ReplyPiece, ReplyStream } from '../../data/text/reply-stream.ts';
import type { Tokenizer } from '../../data/tokenizer.ts';
import { openInference, withFullContext } from '../../ml/engine-choice/open-inference.ts';
import {
  type GenerateOptions,
  generateIds,
  generateText,
  promptIds,
  weightBytes,
} from '../../ml/inference/generate.ts';
import type { InferenceEngine } from '../../ml/inference/inference-engine.ts';
import type { LanguageConfig } from '../../ml/models/model.ts';
import { loadFolderTokenizer } from '../../ml/models/tokenizer-files.ts';
import { HelioError } from '../../util/errors.ts';
import { type ChatPrompt, chatPrompt, withNewestTurns } from './chat-prompt.ts';
import { modelSampling } from './model-sampling.ts';
import { openRunWeights } from './open-weights.ts';
import { quantizationFor } from './quantization.ts';
import type { Generated, Progress, Task, Weights } from './tasks.ts';

interface Loaded {
  readonly weights: Weights;
  readonly engine: InferenceEngine;
  readonly tokenizer: Tokenizer;
  readonly model: LanguageConfig;
}

/** Loading reports its status this often, so that the host does not take it for a stall. */
const STATUS_INTERVAL_MS = 60_000;
/** Above this many float32 bytes, the base and the trained model are not held in memory together. */
const MAX_SHARED_BYTES = 2 ** 31;

/** The share of the context that old turns must leave to the answer, unless its limit is lower. */
const ANSWER_SHARE = 1 / 4;

/** Generates text for the inference process and `heliotrope chat`. Keeps one run's base and trained model loaded between requests. */
export class TextGeneration {
  readonly #scratch: string;
  #loaded: readonly Loaded[] = [];

  constructor(scratch: string) {
    this.#scratch = scratch;
  }

  async run(
    { weights, generation, threads }: Task & { readonly kind: 'generate' },
    report: (progress: Progress) => void,
    signal: AbortSignal,
  ): Promise<Generated> {
    const { messages, chat, maxTokens, seed } = generation;
    const own = chat === undefined ? undefined : modelSampling(weights.folder);
    const { temperature = own?.temperature ?? 1, topP = own?.topP ?? 1, topK = own?.topK ?? 0 } = generation;
    const options = {
      prompt: generation.prompt ?? messages?.at(-1)?.content ?? '',
      history: messages?.slice(0, -1),
      chat: (chat ?? messages) !== undefined,
      tokens: maxTokens,
      temperature,
      topP,
      ...(topK > 0 && { topK }),
      seed,
      threads,
    };
    const known = this.#loaded.find((each) => each.weights.key === weights.key);
    const tokenizer = known?.tokenizer ?? loadFolderTokenizer(tokenizerFolderOf(weights.folder)).tokenizer;
    let prompt: ChatPrompt =
      chat === undefined ? { ids: promptIds(tokenizer, options), tools: [] } : chatPrompt(tokenizer, chat);
    const needed = prompt.ids.length + maxTokens;
    const isEnough =
      known !== undefined && known.model.contextLength >= withFullContext(known.model, needed).contextLength;
    const { engine, model } = isEnough ? known : await this.#load(weights, tokenizer, needed, threads, report);
    report({ kind: 'status', status: 'generating' });
    const { contextLength } = model;
    const kept =
      chat !== undefined && generation.dropsOldTurns === true
        ? withNewestTurns(tokenizer, chat, contextLength - Math.min(maxTokens, ANSWER_SHARE * contextLength))
        : chat;
    if (kept !== undefined && (kept !== chat || prompt.ids.length >= contextLength))
      prompt = chatPrompt(tokenizer, kept, contextLength);
    const { length } = prompt.ids;
    if (length > contextLength) {
      const what = `The input has ${length} tokens, and the model's context is ${contextLength} tokens`;
      if (generation.needsWholeInput === true) throw new HelioError('HELIO-1003', `${what}.`, 'Shorten the messages.');
      report({ kind: 'notice', notice: `${what}: the beginning is ignored.` });
    }
    let completionTokens = 0;
    try {
      if (chat !== undefined) {
        // Beyond its context, an engine would forget the older half of it, with the system prompt.
        const tokens = Math.min(maxTokens, Math.max(1, contextLength - length));
        const reply = await generateReply(engine, tokenizer, prompt, { ...options, tokens }, report, signal);
        const isContextFull = tokens < maxTokens && reply.completionTokens === tokens;
        return { ...reply, isContextFull, droppedMessages: chat.messages.length - kept!.messages.length };
      }
      for await (const text of generateText(engine, tokenizer, options, () => completionTokens++)) {
        report({ kind: 'text', text });
        // Lets the piece be sent, and a cancellation arrive.
        await nextTurn();
        if (signal.aborted) break;
      }
      return { promptTokens: length, completionTokens };
    } catch (error) {
      // PyTorch exits after a failure, so the next request loads the model again.
      await this.#keep((each) => each.engine !== engine);
      throw error;
    }
  }

  release(): Promise<void> {
    return this.#keep(() => false);
  }

  /** @param needed the tokens of the prompt and the reply */
  async #load(
    weights: Weights,
    tokenizer: Tokenizer,
    needed: number,
    threads: number,
    report: (progress: Progress) => void,
  ): Promise<Loaded> {
    const { folder } = weights;
    const opened = await openRunWeights(weights, this.#scratch);
    try {
      const model = withFullContext(opened.model as LanguageConfig, needed);
      const isSmall = weightBytes(model, 'none') <= MAX_SHARED_BYTES;
      const isCounterpart = (other: Weights): boolean =>
        other.folder === folder && (other.kind === 'base') !== (weights.kind === 'base');
      await this.#keep((each) => isSmall && isCounterpart(each.weights));
      let reportedMs = performance.now();
      const engine = await openInference(model, opened.parameters, {
        purpose: 'text',
        threads,
        quantization: () => quantizationFor(folder, model),
        notify: (notice) => report({ kind: 'notice', notice }),
        onLoading() {
          if (performance.now() - reportedMs < STATUS_INTERVAL_MS) return;
          reportedMs = performance.now();
          report({ kind: 'status', status: 'loading' });
        },
      });
      const loaded = { weights, engine, tokenizer, model };
      this.#loaded = [...this.#loaded, loaded];
      return loaded;
    } finally {
      opened.close();
    }
  }

  async #keep(isKept: (loaded: Loaded) => boolean): Promise<void> {
    const dropped = this.#loaded.filter((each) => !isKept(each));
    this.#loaded = this.#loaded.filter(isKept);
    for (const { engine } of dropped) await engine.release();
  }
}

async function generateReply(
  engine: InferenceEngine,
  tokenizer: Tokenizer,
  { ids, tools }: ChatPrompt,
  options: GenerateOptions,
  report: (progress: Progress) => void,
  signal: AbortSignal,
): Promise<Generated> {
  const reply = new ReplyStream(tokenizer, ids, tools);
  const send = (pieces: readonly ReplyPiece[]): void => {
    for (const { kind, text } of pieces) report({ kind: 'text', text, part: kind });
    // A long tool call has no text until its end, which the host must not take for a stall.
    if (pieces.length === 0) report({ kind: 'status', status: 'generating' });
  };
  let completionTokens = 0;
  for await (const id of generateIds(engine, tokenizer, ids, options)) {
    completionTokens++;
    send(reply.push(id));
    await nextTurn();
    if (signal.aborted) break;
  }
  send(reply.end());
  return { promptTokens: ids.length, completionTokens, calls: reply.calls };
}
