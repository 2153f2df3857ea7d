import type { RlSettings } from '../../exchange/protocol/run-file/rl.ts';

/** A prompt as the coordinator sees it. Its answer stays inside `score`. */
export interface TaskPrompt {
  readonly text: string;
  readonly tokens: readonly number[];
  /** One finite reward per completion. @throws HelioError if the reward throws, times out or is not a number */
  score(completions: readonly (readonly number[])[]): Promise<readonly number[]>;
}

/** The prompts and the reward of a reinforcement learning run. `src/coordinator/rl/` implements it. */
export interface RlTask {
  readonly settings: RlSettings;
  readonly vocabularySize: number;
  readonly stopTokens: readonly number[];
  readonly heldOut: readonly TaskPrompt[];
  /**
   * For a task that prepares prompts elsewhere. Positions never decrease.
   * @returns undefined once `trainingPrompt` has `count` usable prompts from `position` on; until then, when to ask again
   */
  loadPrompts?(position: number, count: number): Promise<void> | undefined;
  /** The prompt at a position of the endless, shuffled sequence; undefined if it must be skipped. */
  trainingPrompt(position: number): TaskPrompt | undefined;
  /** @param tokens a completion that a held-out prompt has scored */
  decode(tokens: readonly number[]): string;
}
