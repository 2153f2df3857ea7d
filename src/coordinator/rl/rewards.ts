import { finalAnswer } from '../../data/answers/final-answer.ts';
import { isClose, numbersIn, plainNumber } from '../../data/answers/numbers.ts';
import { hasSameValue, referenceKind } from '../../data/answers/numeric-answer.ts';
import { responseOf } from '../../data/answers/reasoning.ts';
import type { RewardSettings } from '../../exchange/protocol/run-file/rl.ts';
import { tryParseJson } from '../../util/attempt.ts';
import { satisfiesSchema, schemaProblem } from './reward-schema.ts';

/** The built-in rewards. A regular expression may take exponential time, so only `reward-thread.ts` calls them. */

export type BuiltinReward = Exclude<RewardSettings, { readonly kind: 'function' | 'command' }> & {
  /** Set for runs that began before version 4 of the text reader. They ignore reasoning and marked answers. */
  readonly isBeforeV4?: boolean;
};

/** The input of a reward function, which a reward command reads as JSON. */
export interface RewardInput {
  /** The prompt's text; for a conversation, its last message. */
  readonly prompt: string;
  /** The generated text, without special tokens. */
  readonly completion: string;
  /** The generated text after the reasoning; null if the reasoning did not end. */
  readonly response?: string | null;
  /** The record's answer as text; null if it has none. */
  readonly answer: string | null;
  /** Further accepted answers, if the record lists `answers`. */
  readonly alternatives?: readonly string[];
  /** The whole record from the prompts file. */
  readonly record: Readonly<Record<string, unknown>>;
}

/** JavaScript reads `\p{L}` as literal text without the `u` flag, and refuses escapes such as `\-` with it. */
const expressionOf = (pattern: string, flags: string): RegExp =>
  new RegExp(pattern, /\\p\{/i.test(pattern) ? `${flags}u` : flags);

function extracted(completion: string, pattern: string | undefined): string | undefined {
  if (pattern === undefined) return completion;
  const last = [...completion.matchAll(expressionOf(pattern, 'gs'))].at(-1);
  return last?.[1] ?? last?.[0];
}

/** Chat models often wrap JSON in a Markdown code fence. */
const withoutFence = (text: string): string => /^```\w*\n(.*)```$/s.exec(text.trim())?.[1] ?? text;

/** 1 or 0. The answer must have passed {@link answerProblem}. */
export function builtinReward(reward: BuiltinReward, input: RewardInput): number {
  const { prompt, completion, answer, alternatives = [], response = responseOf(completion) } = input;
  // A pattern sees the reasoning too, so that it can check the format.
  const pattern = 'extract' in reward ? reward.extract : undefined;
  const isWhole = reward.isBeforeV4 === true || reward.kind === 'regex' || pattern !== undefined;
  const given = isWhole ? extracted(completion, pattern) : response;
  return Number(given != null && [answer!, ...alternatives].some((each) => isCorrect(reward, given, each, prompt)));
}

function isCorrect(reward: BuiltinReward, given: string, answer: string, prompt: string): boolean {
  switch (reward.kind) {
    case 'exact': {
      const fold = (text: string): string => (reward.ignoreCase ? text.toLowerCase() : text).trim().normalize();
      return (
        fold(given) === fold(answer) || (!reward.isBeforeV4 && fold(finalAnswer(given)) === fold(finalAnswer(answer)))
      );
    }
    case 'numeric': {
      if (!reward.isBeforeV4) return hasSameValue(given, answer, reward.tolerance, prompt);
      const [last, wanted] = [numbersIn(given), answer.split('####')].map((all) => plainNumber(all.at(-1) ?? ''));
      return last !== undefined && wanted !== undefined && isClose(last, wanted, reward.tolerance);
    }
    case 'regex':
      return expressionOf(reward.pattern ?? answer, reward.ignoreCase ? 'i' : '').test(given.trim());
    case 'json': {
      const value = tryParseJson(withoutFence(given));
      return value !== undefined && satisfiesSchema(value, reward.schema ?? JSON.parse(answer));
    }
  }
}

export const needsAnswer = (reward: RewardSettings): boolean =>
  reward.kind === 'exact' ||
  reward.kind === 'numeric' ||
  (reward.kind === 'regex' && reward.pattern === undefined) ||
  (reward.kind === 'json' && reward.schema === undefined);

function problemOf(check: () => string | undefined): string | undefined {
  try {
    return check();
  } catch (error) {
    return (error as Error).message;
  }
}

/** @throws SyntaxError */
function patternProblem(pattern: string): string | undefined {
  expressionOf(pattern, '');
  const anchor = pattern.match(/\\./gs)?.find((escaped) => /[AZz]/.test(escaped));
  return anchor && `JavaScript reads ${anchor} as a letter; use ^ or $`;
}

/** Why the reward cannot use this answer, or undefined. */
export function answerProblem(reward: RewardSettings, answer: string): string | undefined {
  if (!needsAnswer(reward)) return undefined;
  if (reward.kind === 'numeric')
    return referenceKind(answer) === undefined
      ? 'it is not a number, and marks none with \\boxed{} or ####'
      : undefined;
  if (reward.kind === 'regex') return problemOf(() => patternProblem(answer));
  return reward.kind === 'json' ? problemOf(() => schemaProblem(tryParseJson(answer))) : undefined;
}

/** The error in the reward's own pattern or schema, or undefined. */
export function settingsProblem(reward: RewardSettings): string | undefined {
  if (reward.kind === 'json') return problemOf(() => schemaProblem(reward.schema ?? {}));
  const pattern = reward.kind === 'regex' ? reward.pattern : 'extract' in reward ? reward.extract : undefined;
  return problemOf(() => patternProblem(pattern ?? ''));
}
