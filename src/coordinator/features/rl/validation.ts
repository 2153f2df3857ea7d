import { countTokens } from '../../../exchange/protocol/rl.ts';
import type { RlRecord } from '../../core/feature-state/rl-state.ts';
import type { RlTask, TaskPrompt } from '../../server/rl-task.ts';
import { type Group, mean } from './groups.ts';

/** A prompt whose completion fails this many checks counts as reward 0. */
const MAX_ATTEMPTS = 3;
const SAMPLES = 4;
/** Keeps the record within the store's size limit. */
const SAMPLE_CHARS = 400;

interface Item {
  readonly prompt: TaskPrompt;
  /** The scored completion, once it has arrived. */
  group?: Group | undefined;
  /** The island that is generating or checking it, and when another island may be asked instead. */
  holder?: { readonly island: string; readonly untilMs: number } | undefined;
  /** The islands whose completions failed. */
  failures: string[];
  outcome?: 'verified' | 'unscored' | undefined;
}

/**
 * The held-out reward of one policy version. Rollout islands decode greedily, and a learner at the same version checks
 * every completion. Greedy decoding leaves an island no choice of completion, and every prompt must be answered.
 */
export class Validation {
  readonly version: number;
  readonly #items: ReadonlyMap<TaskPrompt, Item>;

  constructor(version: number, prompts: readonly TaskPrompt[]) {
    this.version = version;
    this.#items = new Map(prompts.map((prompt) => [prompt, { prompt, failures: [] }]));
  }

  get isComplete(): boolean {
    return [...this.#items.values()].every(({ outcome }) => outcome !== undefined);
  }

  /** Assigns up to `count` prompts to a rollout island. */
  toGenerate(count: number, holder: NonNullable<Item['holder']>, nowMs: number): readonly TaskPrompt[] {
    return this.#assign(count, holder, nowMs, false).map(({ prompt }) => prompt);
  }

  /** Assigns up to `count` completions to a learner. */
  toCheck(count: number, holder: NonNullable<Item['holder']>, nowMs: number): readonly Group[] {
    return this.#assign(count, holder, nowMs, true).map(({ group }) => group!);
  }

  #assign(count: number, holder: Item['holder'], nowMs: number, hasGroup: boolean): readonly Item[] {
    const items = [...this.#items.values()]
      .filter((item) => item.outcome === undefined && (item.group !== undefined) === hasGroup)
      .filter((item) => item.holder === undefined || item.holder.untilMs <= nowMs)
      .slice(0, count);
    for (const item of items) item.holder = holder;
    return items;
  }

  /** Keeps the first completion of each prompt. One from another policy version is requested again. */
  generated(group: Group): void {
    const item = this.#items.get(group.prompt)!;
    if (item.group !== undefined || item.outcome !== undefined) return;
    item.holder = undefined;
    if (group.version === this.version) item.group = group;
    else this.failed(group.prompt, group.island);
  }

  /** @returns false if the verdict is obsolete */
  checked(group: Group, accepted: boolean): boolean {
    const item = this.#items.get(group.prompt)!;
    if (item.group !== group || item.outcome !== undefined) return false;
    if (accepted) item.outcome = 'verified';
    else {
      item.group = undefined;
      this.failed(group.prompt, group.island);
    }
    return true;
  }

  failed(prompt: TaskPrompt, island: string): void {
    const item = this.#items.get(prompt)!;
    if (item.group !== undefined) return;
    item.holder = undefined;
    if (item.failures.push(island) >= MAX_ATTEMPTS) item.outcome = 'unscored';
  }

  /** Reopens the prompts that a banned island failed, so that it cannot lower the reward. */
  forgetFailures(island: string): void {
    for (const item of this.#items.values()) {
      item.failures = item.failures.filter((name) => name !== island);
      if (item.outcome === 'unscored' && item.failures.length < MAX_ATTEMPTS) item.outcome = undefined;
    }
  }

  release(island: string): void {
    for (const item of this.#items.values()) if (item.holder?.island === island) item.holder = undefined;
  }

  result(runStep: number, task: RlTask): RlRecord & { readonly kind: 'rl-validation' } {
    const items = [...this.#items.values()];
    const verified = items.flatMap(({ group }) => group ?? []);
    const completions = verified.map((group) => group.completions[0]!);
    return {
      kind: 'rl-validation',
      version: this.version,
      runStep,
      reward: mean(items.map(({ group }) => group?.completions[0]?.reward ?? 0)),
      prompts: items.length,
      unscored: items.length - verified.length,
      completionTokens: countTokens(completions) / Math.max(1, completions.length),
      samples: verified.slice(0, SAMPLES).map(({ prompt }, i) => ({
        prompt: prompt.text.slice(-SAMPLE_CHARS),
        completion: task.decode(completions[i]!.tokens).slice(0, SAMPLE_CHARS),
        reward: completions[i]!.reward,
      })),
    };
  }
}
