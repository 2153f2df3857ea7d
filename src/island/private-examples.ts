import type { Batch } from '../data/batches.ts';
import { layOutSafetensors } from '../ml/tensor/safetensors-layout.ts';
import type { NoisyGradients } from '../ml/training/trainer.ts';
import { addNoise, deviationFor, type RandomBytes } from '../privacy/differential/grid-noise.ts';
import { nearlyExactEpsilon } from '../privacy/differential/loss-distribution.ts';
import { type NoisePlan, planNoise } from '../privacy/differential/noise-plan.ts';
import { chanceOf, poissonSample } from '../privacy/differential/poisson-sample.ts';
import type { NoisySteps } from '../privacy/differential/sampled-gaussian.ts';
import type { Job } from '../protocol/run-file.ts';
import { HelioError } from '../util/errors.ts';
import type { LoadedExamples } from './delivered-data.ts';
import type { CheckpointPlace } from './island-checkpoint.ts';

/** Everything that was said about an island's examples in this run, also before it was restarted. */
const FILE = 'example-privacy.safetensors';
/** Share of the run's steps that are written down at once, before they are taken: whoever is killed counts more than it did, never less. */
const WRITTEN_AHEAD = 0.02;

export interface PrivateExamplesOptions {
  readonly job: Job;
  readonly examples: LoadedExamples;
  /** Numbers that are trained. */
  readonly trained: number;
  /** Where what was spent outlives a restart. */
  readonly place: CheckpointPlace | undefined;
  readonly random: RandomBytes;
  readonly say: (sentence: string) => void;
}

interface Plan extends NoisePlan {
  readonly deviation: number;
}

/**
 * Training that says little about any one example (DP-SGD): draws each step's examples, makes the noise, and counts ε for this island's own data. It takes no step that would
 * say more.
 */
export class PrivateExamples {
  readonly #options: PrivateExamplesOptions;
  readonly #privacy: NonNullable<Job['inner']['differentialPrivacy']>;
  readonly #chance: number;
  /** Before this island was started. */
  readonly #before: readonly NoisySteps[];
  readonly #epsilonBefore: number;
  #plan: Plan | undefined;
  #taken = 0;
  #written = 0;
  #isSpent = false;

  private constructor(options: PrivateExamplesOptions, before: readonly NoisySteps[]) {
    this.#options = options;
    this.#privacy = options.job.inner.differentialPrivacy!;
    this.#chance = chanceOf(options.job.batch, options.examples.count);
    this.#before = before;
    this.#epsilonBefore = nearlyExactEpsilon(before, this.#privacy.delta);
  }

  static async open(options: PrivateExamplesOptions): Promise<PrivateExamples> {
    return new PrivateExamples(options, await readSpent(options.place));
  }

  /** What the trainer has to know. */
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

  /** Enough for 98 of 100 draws; the others are worked on in two batches. */
  get #rows(): number {
    const { job, examples } = this.#options;
    const expected = job.batch / job.inner.microBatches;
    return Math.min(examples.count, Math.ceil(expected + 2 * Math.sqrt(expected)));
  }

  /** ε of all that was said so far. */
  get epsilon(): number {
    return this.#plan?.epsilonAfter(this.#taken) ?? this.#epsilonBefore;
  }

  /**
   * Draws the examples of a step, and counts it.
   *
   * @param step the place in the run
   * @returns null where it would say more than ε
   */
  async draw(step: number): Promise<readonly Batch[] | null> {
    const { examples, random, say } = this.#options;
    if (this.#isSpent) return null;
    this.#plan ??= this.#planFrom(step);
    if (this.#plan === undefined || this.#taken === this.#plan.steps) {
      this.#isSpent = true;
      say(
        `${this.#words()}: a further step would say more. Until the run ends, this island trains no more on its data`,
      );
      return null;
    }
    const { noise } = this.#plan;
    this.#taken++;
    if (this.#taken > this.#written) {
      this.#written = Math.min(
        this.#plan.steps,
        this.#taken + Math.floor(WRITTEN_AHEAD * this.#options.job.stop.steps),
      );
      await writeSpent(this.#options.place, [...this.#before, { noise, rate: this.#rate, steps: this.#written }]);
    }
    const drawn = poissonSample(examples.count, this.#chance, random);
    const batches = Array.from({ length: Math.ceil(drawn.length / this.#rows) }, (_, i) =>
      examples.read(drawn.slice(i * this.#rows, (i + 1) * this.#rows), this.#rows),
    );
    return Promise.all(batches);
  }

  /** Writes down what was really spent, and says it. */
  async close(): Promise<void> {
    if (this.#plan === undefined || this.#taken === 0) return;
    const { noise } = this.#plan;
    await writeSpent(this.#options.place, [...this.#before, { noise, rate: this.#rate, steps: this.#taken }]);
    if (!this.#isSpent) this.#options.say(this.#words());
  }

  get #rate(): number {
    return this.#chance / 2 ** 32;
  }

  #words(): string {
    const { epsilon, delta } = this.#privacy;
    return `each example of this island's data: ε ${this.epsilon.toFixed(2)} of ${epsilon} at δ ${delta} after ${this.#taken} steps`;
  }

  /** Noise that lasts for the rest of the run, unless the run file says how much. */
  #planFrom(step: number): Plan | undefined {
    const { job, trained, examples, say } = this.#options;
    const { delta, clip } = this.#privacy;
    const rate = this.#rate;
    const steps = Math.max(1, job.stop.steps - step);
    const plan = planNoise(this.#privacy, { rate, steps }, this.#before);
    if (plan === undefined) return undefined;
    const share = `a step has ${(100 * rate).toPrecision(2)} % of the ${examples.count} examples`;
    const doubtful =
      delta * examples.count >= 1
        ? `. δ ${delta} is no small one for so many: set it well below ${(1 / examples.count).toPrecision(1)}`
        : '';
    const end = plan.steps < steps ? `; the run has ${steps}, and after those it trains no more` : '';
    say(
      `each example of this island's data has ε ${plan.epsilon.toFixed(2)} at δ ${delta} after ${plan.steps} steps: noise ${plan.noise}, and ${share}${end}${doubtful}`,
    );
    return { ...plan, deviation: deviationFor(plan.noise, clip, trained) };
  }
}

async function readSpent(place: CheckpointPlace | undefined): Promise<readonly NoisySteps[]> {
  if (place === undefined || !(await place.names()).includes(FILE)) return [];
  const file = await place.open(FILE);
  file.close();
  const spent = JSON.parse(file.metadata.spent ?? 'null') as readonly NoisySteps[] | null;
  if (spent?.every(({ noise, rate, steps }) => noise > 0 && rate >= 0 && rate <= 1 && steps >= 0)) return spent;
  throw new HelioError(
    'HELIO-3001',
    `${FILE}, where this island counts what it has said about its examples, is damaged.`,
    'Restore it from a copy. Without it, nobody knows what may still be said.',
  );
}

async function writeSpent(place: CheckpointPlace | undefined, spent: readonly NoisySteps[]): Promise<void> {
  await place?.write(FILE, layOutSafetensors(new Map(), { spent: JSON.stringify(spent) }));
}
