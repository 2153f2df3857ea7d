/** A task whose prompts are read, rendered and tokenized in a thread, for a host that has other runs and requests. */

import type { TextPreparation } from '../../data/loading/preparation.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { ThreadClient } from '../../util/threads.ts';
import type { RlTask, TaskPrompt } from '../server/rl-task.ts';

export type PromptText = Omit<TaskPrompt, 'score'>;
type Completions = Parameters<TaskPrompt['score']>[0];

/** The calls that `task-thread.ts` answers. */
export interface TaskCalls {
  open(
    job: Job,
    dataFolder: string,
    preparation: TextPreparation,
  ): Promise<Pick<RlTask, 'settings' | 'vocabularySize' | 'stopTokens'> & { readonly heldOut: readonly PromptText[] }>;
  trainingPrompts(position: number, count: number): readonly (PromptText | undefined)[];
  scoreTraining(position: number, completions: Completions): Promise<readonly number[]>;
  scoreHeldOut(
    index: number,
    completions: Completions,
  ): Promise<{ readonly rewards: readonly number[]; readonly texts: readonly string[] }>;
  close(): Promise<void>;
}

/** The thread may be busy with a chat template, and is then ended without stopping its reward first. */
const CLOSE_TIMEOUT_MS = 5_000;

export async function openThreadedTask(
  run: Parameters<TaskCalls['open']>,
  say: (sentence: string) => void,
): Promise<RlTask & { close(): Promise<void> }> {
  const thread = new ThreadClient(new URL('./task-thread', import.meta.url), 'prompts', (notice) =>
    say(String(notice)),
  );
  const call = <Method extends keyof TaskCalls>(method: Method, ...args: Parameters<TaskCalls[Method]>) =>
    thread.call<Awaited<ReturnType<TaskCalls[Method]>>>(method, args);
  const { heldOut, ...facts } = await call('open', ...run).catch(async (error: unknown) => {
    await thread.end();
    throw error;
  });
  const decoded = new WeakMap<readonly number[], string>();
  /** The next prompts by position, without gaps. */
  const ahead = new Map<number, TaskPrompt | undefined>();
  let loading: Promise<void> | undefined;

  async function load(from: number, count: number): Promise<void> {
    for (const [i, prompt] of (await call('trainingPrompts', from, count)).entries())
      ahead.set(
        from + i,
        prompt && { ...prompt, score: (completions) => call('scoreTraining', from + i, completions) },
      );
    // A failure stays, so that the coordinator learns of it when it needs these prompts.
    loading = undefined;
  }

  return {
    ...facts,
    heldOut: heldOut.map((prompt, index) => ({
      ...prompt,
      async score(completions) {
        const { rewards, texts } = await call('scoreHeldOut', index, completions);
        for (const [i, tokens] of completions.entries()) decoded.set(tokens, texts[i]!);
        return rewards;
      },
    })),
    loadPrompts(position, count) {
      for (const used of ahead.keys()) if (used < position) ahead.delete(used);
      const ready = [...ahead.values()].filter((prompt) => prompt !== undefined).length;
      // The next request's prompts are loaded too.
      if (ready < 2 * count) loading ??= load(position + ahead.size, 2 * count - ready);
      loading?.catch(() => {});
      return ready < count ? loading : undefined;
    },
    trainingPrompt(position) {
      if (!ahead.has(position)) throw new RangeError(`the prompt at position ${position} was not loaded`);
      return ahead.get(position);
    },
    decode: (tokens) => decoded.get(tokens)!,
    async close() {
      const late = new Promise((resolve) => setTimeout(resolve, CLOSE_TIMEOUT_MS).unref());
      await Promise.race([call('close').catch(() => {}), late]);
      await thread.end();
    },
  };
}
