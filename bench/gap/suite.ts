import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { applyRunFlags } from '../../src/cli/common/run-flags.ts';
import { searchRate } from '../common/search-rate.ts';
import { type Stored, stored } from '../sft/cache.ts';
import type { Run, RunResult } from './run.ts';
import { runsOf, type Size, type Task } from './tasks.ts';

export interface SuiteOptions {
  readonly size: Size;
  /** The baseline's learning rate is tuned with the first. */
  readonly seeds: readonly number[];
  /** `KEY=VALUE` overrides of the island runs' run files. */
  readonly set: readonly string[];
  /** Folders of the texts and of the stored runs. */
  readonly corpus: string;
  readonly cache: string;
  /** Of the sources. Baselines and base models of another version are only read from the cache. */
  readonly version: string;
  readonly baselineVersion: string;
  readonly train: (run: Run & { readonly folder: string }) => Promise<RunResult>;
}

export interface Comparison {
  readonly task: Task;
  /** By seed. */
  readonly pairs: readonly { readonly changing: RunResult; readonly alone: RunResult }[];
  /** One island at the default learning rate, with the first seed. */
  readonly untuned: RunResult;
  /** For a fine-tune: the changing islands at the baseline's tuned learning rate, by seed. */
  readonly atTunedRate?: readonly RunResult[] | undefined;
}

/** The default learning rate of a full fine-tune can be many doublings below a tiny model's best. */
const MAX_TRIALS = 10;

/** Trains both sides of a task. Each run is stored, and computed only once. */
export class Suite {
  readonly #options: SuiteOptions;
  readonly #begun = new Map<string, Promise<Stored<RunResult>>>();

  constructor(options: SuiteOptions) {
    this.#options = options;
  }

  async compare(task: Task): Promise<Comparison> {
    const { seeds } = this.#options;
    const changing = await Promise.all(seeds.map((seed) => this.#changing(task, seed)));
    const untuned = await this.#alone(task, seeds[0]!);
    const { optimizer, rate: defaultRate } = untuned.inner;
    // Without the optimizer, a run file's learning rate would choose one.
    const at = (learningRate: number, seed: number) =>
      this.#alone(task, seed, learningRate === defaultRate ? undefined : { optimizer, learningRate });
    const trial = async (rate: number) => ({ rate, validationLoss: (await at(rate, seeds[0]!)).loss });
    const [best] = await searchRate(defaultRate, trial, MAX_TRIALS);
    const alone = await Promise.all(seeds.map((seed) => at(best!.rate, seed)));
    const pairs = seeds.map((_, i) => ({ changing: changing[i]!, alone: alone[i]! }));
    for (const { changing, alone } of pairs) {
      if (!Number.isFinite(changing.testLoss)) throw new Error('the islands diverged');
      if (changing.tokens !== alone.tokens)
        throw new Error(`the islands trained on ${changing.tokens} tokens, and the baseline on ${alone.tokens}`);
    }
    if (task.kind === 'pretraining') return { task, pairs, untuned };
    const inner = { optimizer, learningRate: best!.rate };
    return {
      task,
      pairs,
      untuned,
      atTunedRate: await Promise.all(seeds.map((seed) => this.#changing(task, seed, inner))),
    };
  }

  async #runsOf(task: Task, seed: number) {
    const { size, corpus, seeds } = this.#options;
    const base = task.kind === 'pretraining' ? undefined : await this.#alone(task.base, seeds[0]!);
    return runsOf(task, size, seed, corpus, base?.folder);
  }

  async #changing(task: Task, seed: number, inner?: object): Promise<Stored<RunResult>> {
    const { changing } = await this.#runsOf(task, seed);
    const run = await this.#overridden({ ...changing, runFile: { ...changing.runFile, inner } });
    return this.#train(task, run, this.#options.version);
  }

  async #alone(task: Task, seed: number, inner?: object): Promise<Stored<RunResult>> {
    const { alone } = await this.#runsOf(task, seed);
    return this.#train(task, { ...alone, runFile: { ...alone.runFile, inner } }, this.#options.baselineVersion);
  }

  /** Applies `--set` as `heliotrope train` does. */
  async #overridden(run: Run): Promise<Run> {
    const { set, cache } = this.#options;
    if (set.length === 0) return run;
    const write = (folder: string) => {
      writeFileSync(path.join(folder, 'run.yaml'), JSON.stringify(run.runFile));
      return {};
    };
    const { folder } = await stored('run-file', run.runFile, write, cache);
    return {
      ...run,
      runFile: applyRunFlags(path.join(folder, 'run.yaml'), { set }, 'train').document as Run['runFile'],
    };
  }

  #train({ id }: Task, run: Run, version: string): Promise<Stored<RunResult>> {
    const { train, cache, version: current } = this.#options;
    const compute = async (folder: string): Promise<RunResult> => {
      if (version !== current) throw new Error(`version ${version} lacks a baseline run. Leave out --baselines.`);
      const result = await train({ ...run, folder });
      const settings = `${run.machines.length} × ${result.inner.optimizer} at ${result.inner.rate}`;
      console.error(`  ${id}, seed ${run.runFile.seed}, ${settings}: validation loss ${result.loss.toFixed(4)}`);
      return result;
    };
    const key = JSON.stringify([version, run]);
    if (!this.#begun.has(key)) this.#begun.set(key, stored(id, key, compute, cache));
    return this.#begun.get(key)!;
  }
}
