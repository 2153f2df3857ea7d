import type { Figure } from '../common/figures.ts';
import { stored } from '../sft/cache.ts';
import { costOfLoss, type Tuning, tune } from './search.ts';
import { type Machine, type Outcome, trainSimulated } from './simulated-run.ts';
import { type Corpus, otherCorpus, PRETRAINING, runFileOf, shortened, type Trial, type Workload } from './workloads.ts';

const DEFAULT_BATCH_SIZE = 8;

/** Islands take one island's learning rate and weight decay. They keep the default batch size, unless the tuned one is smaller. */
const forIslands = ({ batchSize, ...tuned }: Tuning): Tuning => ({
  ...tuned,
  batchSize: Math.min(batchSize, DEFAULT_BATCH_SIZE),
});

const equalMachines = (length: number): readonly Machine[] => Array.from({ length }, () => ({ stepMs: 1_000 }));
const mean = (values: readonly number[]): number => values.reduce((sum, value) => sum + value, 0) / values.length;
const describe = ({ learningRate, batchSize, weightDecay }: Tuning): string =>
  `batch ${batchSize} at ${learningRate}${weightDecay === undefined ? '' : `, weight decay ${weightDecay}`}`;

/** Compares runs of one workload with those of one tuned island. Each run is stored, and computed only once. */
export class Study {
  readonly #workload: Workload;
  readonly #version: string;
  readonly #isShort: boolean;

  /** @param version of the sources */
  constructor(workload: Workload, version: string, isShort: boolean) {
    this.#workload = isShort ? shortened(workload) : workload;
    this.#version = version;
    this.#isShort = isShort;
  }

  async #runFile(trial: Trial): Promise<object> {
    const base = this.#workload.model === 'tiny-base' ? await this.#pretrain(otherCorpus(trial.corpus)) : undefined;
    return runFileOf(this.#workload, trial, base);
  }

  /** @param islands of the run file @param machines those that take part */
  async ofIslands(id: string, islands: number, target?: number, machines = equalMachines(islands)): Promise<Figure> {
    return this.#figure(id, { ...forIslands(await this.#tuned()), islands }, machines, target);
  }

  /** Data-parallel training equals one island with the batches of all. Its learning rate is tuned again. */
  async ofDataParallel(id: string, islands: number): Promise<Figure> {
    const { learningRate, batchSize } = forIslands(await this.#tuned());
    const tuning = await this.#tune({ learningRate, batchSize: islands * batchSize }, () => false);
    return this.#figure(id, { ...tuning, islands: 1 }, equalMachines(1), undefined);
  }

  #tuned(): Promise<Tuning> {
    const { tuned, sequences, minSteps = 1 } = this.#workload;
    return this.#tune(tuned, (batchSize) => sequences / batchSize >= minSteps);
  }

  async #tune(start: Tuning, allowsBatch: (batchSize: number) => boolean): Promise<Tuning> {
    if (this.#isShort) return start;
    const trial = { corpus: otherCorpus(this.#workload.corpus), seed: 1, islands: 1, share: 1 };
    return tune(start, async (tuning) => (await this.#train({ ...trial, ...tuning })).loss, allowsBatch);
  }

  async #figure(
    id: string,
    settings: Tuning & Pick<Trial, 'islands'>,
    machines: readonly Machine[],
    target: number | undefined,
  ): Promise<Figure> {
    const { corpus, seeds } = this.#workload;
    const tuned = await this.#tuned();
    const results: (Outcome & { readonly percent: number; readonly gap: number })[] = [];
    for (const seed of seeds) {
      const outcome = await this.#train({ ...settings, corpus, seed, share: 1 }, machines);
      const alone = async (share: number) => ({
        ...(await this.#train({ ...tuned, corpus, seed, islands: 1, share })),
        cost: share,
      });
      const percent = 100 * outcome.mergedShare * (await costOfLoss(outcome.loss, alone));
      results.push({ ...outcome, percent, gap: outcome.loss - (await alone(1)).loss });
    }
    const meanOf = (key: 'percent' | 'gap' | 'mergedShare'): number => mean(results.map((result) => result[key]));
    const merges = results.flatMap((result) => result.merges);
    const value = meanOf('percent');
    const isJudged = target !== undefined && !this.#isShort;
    const notes = [
      `by seed ${results.map(({ percent }) => percent.toFixed(0)).join(', ')}`,
      `loss gap ${meanOf('gap').toFixed(4)}`,
      `${describe(settings)} against ${describe(tuned)}`,
      ...(machines.length > settings.islands
        ? [
            `${Math.min(...merges)} to ${Math.max(...merges)} islands per merge, mean ${mean(merges).toFixed(1)}`,
            `${(100 * meanOf('mergedShare')).toFixed(0)} % of the steps merged`,
          ]
        : []),
    ];
    return {
      ...{ id: `scaling.${id}`, value, unit: '%', note: notes.join('; ') },
      ...{ target: isJudged ? `≥ ${target}` : null, met: isJudged ? value >= target : null },
    };
  }

  async #train(trial: Trial, machines = equalMachines(1)): Promise<Outcome> {
    const runFile = await this.#runFile(trial);
    return stored(
      `scaling-${this.#workload.model}-${machines.length}`,
      [this.#version, runFile, machines],
      async () => {
        const outcome = await trainSimulated(runFile, machines);
        const { corpus, seed, share } = trial;
        const run = `${corpus}, seed ${seed}, ${machines.length} × ${describe(trial)}, length ${share}`;
        console.error(`  ${run}: ${outcome.loss.toFixed(4)} in ${outcome.merges.length} merges`);
        return outcome;
      },
    );
  }

  async #pretrain(corpus: Corpus): Promise<string> {
    const trial = { corpus, seed: 1, islands: 1, share: 1.5, batchSize: 32, learningRate: 0.05 };
    const runFile = runFileOf(this.#isShort ? shortened(PRETRAINING) : PRETRAINING, trial, undefined);
    const train = (out: string) => trainSimulated(runFile, equalMachines(1), out);
    return (await stored('scaling-base', [this.#version, runFile], train)).folder;
  }
}
