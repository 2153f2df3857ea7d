/** A conversation with a model in this process. */
import { randomInt } from 'node:crypto';
import { availableParallelism, tmpdir } from 'node:os';
import pc from 'picocolors';
import type { Message } from '../../data/chat/conversation.ts';
import { modelSampling } from '../../host/inference/model-sampling.ts';
import { savedWeights } from '../../host/inference/run-model.ts';
import type { Progress, Weights } from '../../host/inference/tasks.ts';
import { TextGeneration } from '../../host/inference/text-generation.ts';
import { modelText } from '../../util/terminal-text.ts';
import { type CommandContext, printJson, tell } from '../common/context.ts';

export interface ConversationOptions {
  readonly system?: string;
  readonly tokens: number;
  /** The three sampling settings default to the model's own. */
  readonly temperature?: number;
  readonly topK?: number;
  readonly topP?: number;
  readonly seed?: number;
}

/** For a model that recommends none. */
const DEFAULT_TEMPERATURE = 0.8;

/** Streams each answer to stdout, and its reasoning to stderr. The model stays loaded until `close`. */
export class Conversation {
  readonly #generation = new TextGeneration(tmpdir());
  readonly #weights: Weights;
  readonly #options: ConversationOptions;
  readonly #context: CommandContext;
  #turns: readonly Message[] = [];

  constructor(folder: string, options: ConversationOptions, context: CommandContext) {
    this.#weights = savedWeights(folder);
    this.#options = { temperature: modelSampling(folder).temperature ?? DEFAULT_TEMPERATURE, ...options };
    this.#context = context;
  }

  /** @param signal ends the answer after the current token. What was generated stays in the conversation. */
  async ask(content: string, signal: AbortSignal): Promise<void> {
    const { system, tokens: maxTokens, temperature, topK, topP, seed = randomInt(2 ** 32) } = this.#options;
    const { json, environment } = this.#context;
    const { dim } = pc.createColors(process.stderr.isTTY === true && !environment.NO_COLOR);
    const turns = [...this.#turns, { role: 'user', content }];
    const messages = system === undefined ? turns : [{ role: 'system', content: system }, ...turns];
    const reply = { answer: '', reasoning: '' };
    const report = (progress: Progress): void => {
      if (progress.kind === 'notice') tell(progress.notice);
      if (progress.kind !== 'text' || progress.part === 'tag') return;
      const part = progress.part ?? 'answer';
      const text = reply[part] === '' ? progress.text.trimStart() : progress.text;
      const endsReasoning = part === 'answer' && reply.answer === '' && text !== '' && reply.reasoning !== '';
      reply[part] += text;
      if (json) return;
      if (endsReasoning) process.stderr.write('\n');
      if (part === 'answer') process.stdout.write(modelText(text, process.stdout));
      else process.stderr.write(dim(modelText(text, process.stderr)));
    };
    const chat = { messages, tools: [], variables: {} };
    const limits = { maxTokens, dropsOldTurns: true, needsWholeInput: true };
    const generation = { model: 'trained', chat, ...limits, temperature, topK, topP, seed } as const;
    const task = { kind: 'generate', weights: this.#weights, generation, threads: availableParallelism() } as const;
    const generated = await this.#generation.run(task, report, signal);
    const { promptTokens, completionTokens, isContextFull, droppedMessages = 0 } = generated;
    const finishReason = isContextFull || completionTokens >= maxTokens ? 'length' : 'stop';
    this.#turns = [...turns.slice(droppedMessages), { role: 'assistant', content: reply.answer }];
    if (json) printJson({ run: this.#weights.folder, ...reply, seed, promptTokens, completionTokens, finishReason });
    else process.stdout.write('\n');
    if (droppedMessages > 0) tell(`The ${droppedMessages} oldest messages were left out, to fit the model's context.`);
    if (isContextFull) tell("The answer was cut, because it filled the model's context.");
    else if (finishReason === 'length') tell(`The answer was cut at ${maxTokens} tokens. --tokens raises the limit.`);
  }

  clear(): void {
    this.#turns = [];
  }

  close(): Promise<void> {
    return this.#generation.release();
  }
}
