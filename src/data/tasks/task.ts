/**
 * An evaluation task, as lm-evaluation-harness ("lm-eval", 0.4.13) defines it. `read-task.ts` builds one from a file,
 * `encode-task.ts` tokenizes it, and `ml/inference/score-task.ts` scores a model on it.
 */

import { HelioError } from '../../util/errors.ts';
import type { Conversation } from '../chat/conversation.ts';

export type Task = ChoiceTask | GenerationTask;

interface TaskBase {
  readonly name: string;
  /** Solved examples before each item. */
  readonly fewshot: number;
  /** Whether prompts are formatted with the model's chat template. */
  readonly chat: boolean;
  readonly notices: readonly string[];
}

export interface ChoiceTask extends TaskBase {
  readonly kind: 'choice';
  readonly metrics: readonly ('acc' | 'acc_norm')[];
  readonly items: readonly ChoiceItem[];
}

export interface GenerationTask extends TaskBase {
  readonly kind: 'generation';
  readonly until: readonly string[];
  /** The limit on generated tokens, and where it was set. Undefined if it should follow the model's context. */
  readonly maxTokens: { readonly count: number; readonly where: string } | undefined;
  /** Each filter extracts an answer from the generated text, and is scored separately. */
  readonly filters: readonly { readonly name: string; apply(text: string): string }[];
  /** Applied to both the answer and the target before they are compared. */
  readonly normalize: (text: string) => string;
  /**
   * What is compared. `text`: the generated text. `response`: the text after the reasoning. `marked`: also an answer
   * that the response marks. `solution`: only the final answers, because the targets are worked solutions.
   */
  readonly compares?: 'text' | 'response' | 'marked' | 'solution';
  readonly items: readonly GenerationItem[];
}

/** One part of a prompt. Without a chat template, the prompt is each turn's content followed by its delimiter. */
export interface Turn {
  readonly role: 'system' | 'user' | 'assistant';
  readonly content: string;
  readonly delimiter: string;
  /** The record's own conversation, of which this turn is the last message. */
  readonly conversation?: Conversation;
}

export interface ChoiceItem {
  /** `FILE:LINE` of the item's record. */
  readonly where: string;
  readonly choices: readonly {
    readonly text: string;
    readonly prompt: readonly Turn[];
    readonly continuation: string;
  }[];
  /** The indices of the correct choices. */
  readonly gold: readonly number[];
}

export interface GenerationItem {
  readonly where: string;
  readonly prompt: readonly Turn[];
  /** The accepted answers. */
  readonly targets: readonly string[];
}

/** One record of a task's data. lm-eval calls it a doc. */
export interface TaskRecord {
  readonly where: string;
  readonly fields: Readonly<Record<string, unknown>>;
  readonly conversation?: Conversation;
}

/** @param where a file, with a line if there is one */
export const taskError = (where: string, what: string, remedy: string): HelioError =>
  new HelioError('HELIO-1013', `${where}: ${what}.`, remedy);

export const messageOf = (error: unknown): string =>
  String((error as Error | undefined)?.message ?? error).replace(/\.$/, '');
