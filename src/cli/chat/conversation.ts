/** A conversation with a model in this process. */
import { randomInt } from 'node:crypto';
import { availableParallelism, tmpdir } from 'node:os';
import pc from 'picocolors';
import type { Message } from '../../data/chat/conversation.ts';
import { savedWeights } from '../../host/inference/run-model.ts';
import type { Progress, Weights } from '../../host/inference/tasks.ts';
import { TextGeneration } from '../../host/inference/text-generation.ts';
import { plain } from '../../util/terminal-text.ts';
import { type CommandContext, printJson, tell } from '../common/context.ts';

export interface ConversationOptions {
  readonly system?: string;
  readonly tokens: number;
  readonly temperature: number;
  readonly topK?: number;
  readonly topP?: number;
  readonly seed?: number;
}

/** Streams each answer to stdout, and its reasoning to stderr. The model stays loaded until `close`. */
export class Conversation {
  readonly #generation = new TextGeneration(tmpdir());
  readonly #weights: Weights;
  readonly #options: ConversationOptions;
  readonly #context: CommandContext;
  #turns: readonly Message[] = [];

  constructor(folder: string, options: ConversationOptions, context: CommandContext) {
    this.#weights = savedWeights(folder);
    this.#options = options;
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
      // Model output is untrusted and may contain terminal control characters.
      if (part === 'answer') process.stdout.write(plain(text));
      else process.stderr.write(dim(plain(text)));
    };
    const chat = { messages, tools: [], variables: {} };
    const generation = { model: 'trained', chat, maxTokens, temperature, topK, topP, seed } as const;
    const task = { kind: 'generate', weights: this.#weights, generation, threads: availableParallelism() } as const;
    const { promptTokens, completionTokens } = await this.#generation.run(task, report, signal);
    this.#turns = [...turns, { role: 'assistant', content: reply.answer }];
    if (json) printJson({ run: this.#weights.folder, ...reply, seed, promptTokens, completionTokens });
    else process.stdout.write('\n');
    if (completionTokens >= maxTokens) tell(`The answer was cut at ${maxTokens} tokens. --tokens raises the limit.`);
  }

  clear(): void {
    this.#turns = [];
  }

  close(): Promise<void> {
    return this.#generation.release();
  }
}
