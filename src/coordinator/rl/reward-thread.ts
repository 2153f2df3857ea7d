import { pathToFileURL } from 'node:url';
import { inspect } from 'node:util';
import { answerCalls } from '../../util/remote-calls.ts';
import { callerPort } from '../../util/threads.ts';
import { type BuiltinReward, builtinReward, type RewardInput } from './rewards.ts';

/** Entry point of the thread that computes rewards. `scorer.ts` ends it when a reward takes too long. */

export type Outcome = { readonly reward: number } | { readonly problem: string; readonly remedy?: string };

let reward: (input: RewardInput) => unknown;

const messageOf = (error: unknown): string => (error instanceof Error ? error.message : inspect(error));

const calls = {
  /** @returns the problem, or null */
  async load(source: BuiltinReward | string): Promise<string | null> {
    try {
      reward =
        typeof source === 'string'
          ? (await import(pathToFileURL(source).href)).default
          : (input) => builtinReward(source, input);
      return typeof reward === 'function' ? null : 'has no function as its default export';
    } catch (error) {
      return `cannot be loaded: ${messageOf(error)}`;
    }
  },

  async score(input: RewardInput): Promise<Outcome> {
    try {
      const value = await reward(input);
      if (typeof value === 'number' || typeof value === 'boolean') return { reward: Number(value) };
      return { problem: `returned ${inspect(value)} instead of a number` };
    } catch (error) {
      return { problem: `threw an error: ${messageOf(error)}` };
    }
  },
};

answerCalls(callerPort(), calls, () => []);
