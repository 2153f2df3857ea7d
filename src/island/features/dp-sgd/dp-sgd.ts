import type { Batch } from '../../../data/batches.ts';
import { addNoise, deviationFor, type RandomBytes } from '../../../exchange/privacy/differential/grid-noise.ts';
import { nearlyExactEpsilon } from '../../../exchange/privacy/differential/loss-distribution.ts';
import { type NoisePlan, planNoise } from '../../../exchange/privacy/differential/noise-plan.ts';
import { chanceOf, poissonSample } from '../../../exchange/privacy/differential/poisson-sample.ts';
import type { NoisySteps } from '../../../exchange/privacy/differential/sampled-gaussian.ts';
import type { StepLedger } from '../../../exchange/privacy/ledger/site-ledger.ts';
import { epsilonText } from '../../../exchange/privacy/ledger/totals.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import type { NoisyGradients } from '../../../ml/training/trainer.ts';
import type { Say } from '../../../util/notices.ts';
import type { IslandCheckpointStore } from '../../core/checkpoint-store.ts';
import type { LoadedExamples } from '../../data/delivered-data.ts';
import { storedSteps } from './stored-steps.ts';

/** Each time that lost rounds must be repeated, the noise is raised. The accountant slows down with each level. */
const MAX_PLANS = 16;

export interface PrivateExamplesOptions {
  readonly job: Job;
  readonly examples: LoadedExamples;
  /** Number of trainable parameters. */
  readonly trained: number;
  /** The ledger of a site's own data. */
  readonly ledger?: StepLedger | undefined;
  /** Without a ledger, the store in which the spent privacy budget persists across restarts. */
  readonly place: IslandCheckpointStore | undefined;
  readonly random: RandomBytes;
  readonly say: Say;
}

interface Plan extends NoisePlan {
  readonly deviation: number;
}

/**
 * DP-SGD for one island: samples each step's examples, generates the noise and accounts for ε on the island's data. It
 * refuses any step that would exceed the budget.
 */
export class PrivateExamples {
  readonly #options: PrivateExamplesOptions;
  readonly #privacy: NonNullable<Job['inner']['differentialPrivacy']>;
  readonly #samplingThreshold: number;
  readonly #ledger: StepLedger;
  /** The steps that used privacy budget before the current plan, and their ε. */
  #before: readonly NoisySteps[];
  #epsilonBefore: number;
  #plan: Plan | undefined;
  #plans = 0;
  /** Steps of the current plan that were taken, and that are in the ledger. */
  #taken = 0;
  #written = 0;
  #isSpent = false;

  private constructor(options: PrivateExamplesOptions, ledger: StepLedger, before: readonly NoisySteps[]) {
    this.#options = options;
    this.#privacy = options.job.inner.differentialPrivacy!;
    this.#samplingThreshold = chanceOf(options.job.batch, options.examples.count);
    this.#ledger = ledger;
    this.#before = before;
    this.#epsilonBefore = nearlyExactEpsilon(before, this.#privacy.delta);
  }

  /** @throws HelioError HELIO-4012 if the run would exceed the site's cap */
  static async open(options: PrivateExamplesOptions): Promise<PrivateExamples> {
    const ledger = options.ledger ?? storedSteps(options.place);
    const examples = new PrivateExamples(options, ledger, await ledger.spent());
    // Refuse now rather than at the first step, when the other sites count on this one.
    if (ledger.isCapped) examples.#calibrate(0);
    return examples;
  }

  /** Per-example clipping and noise settings for the trainer. */
  get gradients(): NoisyGradients {
    const { job, examples } = this.#options;
    const expected = Math.min(job.batch, examples.count);
    return {
      clip: this.#privacy.clip,
      rows: this.#rows,
      expected,
      addNoise: (gradient) => addNoise(gradient, this.#plan!.deviation, this.#options.random),
    };
  }

  /** Fixed rows per batch, enough for 98 % of the randomly sized DP-SGD samples. Larger ones take two batches. */
  get #rows(): number {
    const { job, examples } = this.#options;
    const expected = job.batch / job.inner.microBatches;
    return Math.min(examples.count, Math.ceil(expected + 2 * Math.sqrt(expected)));
  }

  /** ε spent so far. */
  get epsilon(): number {
    return this.#plan?.epsilonAfter(this.#taken) ?? this.#epsilonBefore;
  }

  /** Samples the examples for the run's `step`. Null if the step would exceed ε. */
  async draw(step: number): Promise<readonly Batch[] | null> {
    const { job, examples, random, say } = this.#options;
    if (this.#isSpent) return null;
    if (this.#needsPlan(step)) await this.#planFrom(step);
    if (this.#plan === undefined || this.#taken === this.#plan.steps) {
      this.#isSpent = true;
      say(
        `${this.#describeSpent()}; the budget is exhausted, so this island will not train on its data for the rest of the run`,
        step < job.stop.steps ? 'privacy-budget' : undefined,
      );
      return null;
    }
    this.#taken++;
    const drawn = poissonSample(examples.count, this.#samplingThreshold, random);
    const batches = Array.from({ length: Math.ceil(drawn.length / this.#rows) }, (_, i) =>
      examples.read(drawn.slice(i * this.#rows, (i + 1) * this.#rows), this.#rows),
    );
    return Promise.all(batches);
  }

  /**
   * Writes the steps taken so far to the ledger. Call it before parameters or optimizer state leave the process, also
   * to a checkpoint. Steps that a crash erases before that were never released, and cost nothing.
   */
  async commit(): Promise<void> {
    const steps = this.#taken - this.#written;
    if (steps === 0) return;
    await this.#ledger.spend({ noise: this.#plan!.noise, rate: this.#rate, steps });
    this.#written += steps;
  }

  /** Logs the budget spent. */
  async close(): Promise<void> {
    if (this.#plan !== undefined && !this.#isSpent) this.#options.say(this.#describeSpent());
  }

  get #rate(): number {
    return this.#samplingThreshold / 2 ** 32;
  }

  #describeSpent(): string {
    const { epsilon, delta } = this.#privacy;
    const steps = this.#before.reduce((sum, each) => sum + each.steps, this.#taken);
    return `privacy budget spent per example: ε ${epsilonText(this.epsilon)} of ${epsilon} at δ ${delta} after ${steps} steps`;
  }

  /** Whether there is no plan yet, or the run went back because a round was lost, so that the plan ends too early. */
  #needsPlan(step: number): boolean {
    if (this.#plan === undefined) return true;
    const isShort = this.#plan.steps - this.#taken < this.#options.job.stop.steps - step;
    return isShort && this.#privacy.noise === undefined && this.#plans < MAX_PLANS;
  }

  /** The noise for the steps from `step` on, unless the run file fixes the noise multiplier. */
  #calibrate(step: number): NoisePlan | undefined {
    const rate = this.#rate;
    const steps = Math.max(1, this.#options.job.stop.steps - step);
    const noise = this.#before.at(-1)?.noise;
    // If no noise makes the budget last, what is left of it is spent at the earlier noise.
    const plan =
      planNoise(this.#privacy, { rate, steps }, this.#before) ??
      (noise === undefined ? undefined : planNoise({ noise, ...this.#privacy }, { rate, steps }, this.#before));
    if (plan !== undefined) this.#ledger.plan({ noise: plan.noise, rate, steps: plan.steps });
    return plan;
  }

  async #planFrom(step: number): Promise<void> {
    const { job, trained, examples, say } = this.#options;
    const { delta, clip } = this.#privacy;
    const rate = this.#rate;
    const steps = Math.max(1, job.stop.steps - step);
    await this.commit();
    this.#epsilonBefore = this.epsilon;
    this.#before = await this.#ledger.spent();
    [this.#taken, this.#written] = [0, 0];
    const plan = this.#calibrate(step);
    this.#plans = plan !== undefined && plan.steps < steps ? MAX_PLANS : this.#plans + 1;
    this.#plan = plan && { ...plan, deviation: deviationFor(plan.noise, clip, trained) };
    if (plan === undefined) return;
    const share = `each step samples ${Number((100 * rate).toPrecision(2))} % of the ${examples.count} examples`;
    const deltaWarning =
      delta * examples.count >= 1
        ? `. δ ${delta} is too large for this many examples: set it well below ${(1 / examples.count).toPrecision(1)}`
        : '';
    const end = plan.steps < steps ? `; the run has ${steps} steps, so this island will stop training early` : '';
    say(
      `planned privacy loss per example: ε ${epsilonText(plan.epsilon)} at δ ${delta} after ${plan.steps} steps; noise multiplier ${plan.noise}, ${share}${end}${deltaWarning}`,
      end === '' && deltaWarning === '' ? undefined : 'privacy-budget',
    );
  }
}
