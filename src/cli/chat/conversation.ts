/** A conversation with a model in this process, on a terminal or for one message. */
import { randomInt } from 'node:crypto';
import { availableParallelism, tmpdir } from 'node:os';
import { createInterface } from 'node:readline';
import pc from 'picocolors';
import type { Message } from '../../data/chat/conversation.ts';
import { savedWeights } from '../../host/inference/run-model.ts';
import type { Progress, Weights } from '../../host/inference/tasks.ts';
import { TextGeneration } from '../../host/inference/text-generation.ts';
import { HelioError } from '../../util/errors.ts';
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

const MULTILINE = '"""';
const HELP = [
  '/clear   forget the conversation',
  '/bye     exit, as does Ctrl-D',
  `${MULTILINE}      begin and end a message of several lines`,
  'Ctrl-C   stop an answer, or exit at an empty prompt',
];

/** Reads messages from the terminal until the user exits. */
export async function converse(conversation: Conversation): Promise<void> {
  const terminal = createInterface({ input: process.stdin, output: process.stderr, historySize: 1_000 });
  let answering: AbortController | undefined;
  /** The lines of a message whose closing quotes are still missing. */
  let draft: readonly string[] = [];
  let isOpen = true;
  const prompt = (): void => {
    terminal.setPrompt(draft.length === 0 ? '>>> ' : '... ');
    if (isOpen) terminal.prompt();
  };
  const answer = async (message: string): Promise<void> => {
    answering = new AbortController();
    try {
      await conversation.ask(message, answering.signal);
    } catch (error) {
      // The chat template has refused this message. The conversation is intact.
      if (!(error instanceof HelioError) || error.code !== 'HELIO-1003') throw error;
      tell(`${error.what} ${error.remedy}`);
    }
    answering = undefined;
    process.stderr.write('\n');
  };
  terminal.once('close', () => {
    isOpen = false;
    process.stderr.write('\n');
  });
  terminal.on('SIGINT', () => {
    if (answering !== undefined) return answering.abort();
    if (terminal.line === '' && draft.length === 0) return terminal.close();
    draft = [];
    terminal.write(null, { ctrl: true, name: 'e' });
    terminal.write(null, { ctrl: true, name: 'u' });
    prompt();
  });
  try {
    prompt();
    for await (const line of terminal) {
      const text = [...draft, line].join('\n').trim();
      const isQuoted = text.startsWith(MULTILINE);
      const quoted = text.slice(MULTILINE.length);
      draft = isQuoted && !quoted.endsWith(MULTILINE) ? [...draft, line] : [];
      if (isQuoted && draft.length === 0) await answer(quoted.slice(0, -MULTILINE.length).trim());
      else if (/^\/(bye|exit|quit)$/.test(text)) return;
      else if (text === '/clear') conversation.clear();
      else if (/^\/[a-z?]+$/.test(text)) for (const help of HELP) tell(help);
      else if (!isQuoted && text !== '') await answer(text);
      prompt();
    }
  } finally {
    terminal.close();
  }
}
