import type { ChatMessage, Generation, GenerationEvent } from '../../../../../src/api/schemas/inference.ts';
import { responseOf } from '../../../../../src/data/answers/reasoning.ts';
import { ApiError, postLines, runPath } from '../../../data/api.ts';

export type Model = Generation['model'];

export interface Answer {
  readonly model: Model;
  status: 'queued' | 'loading' | 'generating' | 'done' | 'stopped' | 'failed';
  text: string;
  /** A notice or an error. */
  note: string;
  runStep: number | null;
}

export interface Turn {
  readonly prompt: string;
  readonly answers: readonly Answer[];
}

/** Earlier turns that are sent with a message. A small model's context holds fewer. */
const MAX_HISTORY_TURNS = 12;

export const isPending = ({ status }: Answer): boolean => ['queued', 'loading', 'generating'].includes(status);

/** Prompts and their streamed answers. In a chat, each model sees its own earlier answers. */
export class Conversation {
  turns = $state<Turn[]>([]);
  /** The text that has not been sent yet. */
  prompt = $state('');
  compares = $state(true);
  readonly settings = $state({ system: '', temperature: 0.7, maxTokens: 128 });
  #stop = new AbortController();

  constructor(example: string) {
    this.prompt = example;
  }

  get isBusy(): boolean {
    return this.turns.at(-1)?.answers.some(isPending) ?? false;
  }

  async send(run: string, prompt: string, models: readonly Model[], isChat: boolean): Promise<void> {
    const { system, temperature, maxTokens } = this.settings;
    const earlier = isChat ? this.turns : [];
    const answers = models.map((model): Answer => ({ model, status: 'queued', text: '', note: '', runStep: null }));
    this.turns = [...earlier, { prompt, answers }];
    this.#stop = new AbortController();
    const { signal } = this.#stop;
    // Both models get the same seed, so that their answers differ only by training.
    const seed = Math.floor(Math.random() * 2 ** 32);
    // The host runs one model at a time, and the trained model's answer is the one that the visitor waits for.
    for (const answer of this.turns.at(-1)!.answers.toReversed()) {
      const { model } = answer;
      const input = isChat ? { messages: messagesOf(earlier, model, system, prompt) } : { prompt };
      await stream(runPath(run, 'generate'), { model, ...input, temperature, maxTokens, seed }, answer, signal);
    }
  }

  stop(): void {
    this.#stop.abort();
  }

  clear(): void {
    this.stop();
    this.turns = [];
  }
}

function messagesOf(turns: readonly Turn[], model: Model, system: string, prompt: string): ChatMessage[] {
  const history = turns.slice(-MAX_HISTORY_TURNS).flatMap((turn): ChatMessage[] => {
    const content = responseOf(turn.answers.find((answer) => answer.model === model)?.text ?? '') ?? '';
    const question = { role: 'user', content: turn.prompt } as const;
    return content === '' ? [] : [question, { role: 'assistant', content }];
  });
  const first: ChatMessage[] = system.trim() === '' ? [] : [{ role: 'system', content: system }];
  return [...first, ...history, { role: 'user', content: prompt }];
}

async function stream(path: string, generation: Generation, answer: Answer, signal: AbortSignal): Promise<void> {
  const fail = (...sentences: readonly (string | undefined)[]): void => {
    answer.status = signal.aborted ? 'stopped' : 'failed';
    if (!signal.aborted) answer.note = sentences.join(' ').trim();
  };
  try {
    for await (const event of postLines<GenerationEvent>(path, generation, signal)) {
      if (event.kind === 'status') answer.status = event.status;
      else if (event.kind === 'text') answer.text += event.text;
      else if (event.kind === 'notice') answer.note = event.notice;
      else if (event.kind === 'error') fail(event.detail, event.remedy);
      else [answer.status, answer.runStep] = ['done', event.runStep];
    }
    if (isPending(answer)) fail('The connection to the host was lost.');
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    const { status, detail, remedy } = error.problem;
    if (status === 0) fail('The connection to the host was lost.');
    else fail(detail, remedy);
  }
}
