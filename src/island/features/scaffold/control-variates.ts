import { targetUpdates } from '../../../exchange/outer/sampling.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { learningRateSum } from '../../../ml/layout/layout.ts';
import { type Floats, loadFloats } from '../../../util/floats.ts';

/** An island's SCAFFOLD state: the global (`mean`) and local (`own`) control variates, null until first computed. */
export interface Variates {
  readonly mean: Float32Array | null;
  readonly own: Float32Array | null;
}

/**
 * Fraction of the SCAFFOLD correction left in the update when clients are sampled. 1 (the paper's rule) cancels
 * sampling noise, but keeps a departed site's gradient in the model forever. 0 forgets that site, but keeps the noise.
 */
const RETAINED_CORRECTION = 0.9;

/**
 * SCAFFOLD control variates (Karimireddy et al. 2020, arXiv 1910.06378, option II): cᵢ is the island's mean gradient
 * over a round, and c is the mean over all islands. Each step follows g + c − cᵢ, which prevents client drift.
 *
 * c is never transmitted. Let x and y be the parameters before and after a round, and `path` the sum of its learning
 * rates. The mean gradient is (x − y) / path − (c − cᵢ). The island uploads the parameters that this gradient alone
 * would give. Their average is the new x, so each island recovers the participants' c from the change in x, regardless
 * of earlier joins, departures or stragglers. With full participation, x equals the paper's.
 */
export class ControlVariates {
  /** Global parameters and step at the start of the current round. */
  #start: Float32Array;
  #startStep = 0;
  #known: Variates = { mean: null, own: null };
  /** The mean gradient of the current round, set at upload. */
  #next: Float32Array | null = null;
  readonly #pathOf: (from: number, to: number) => number;
  /** Fraction of the sites that take part in a round. */
  readonly #share: number;

  /** @param pathOf sum of the learning rates of the steps in (from, to] */
  constructor(start: Float32Array, pathOf: (from: number, to: number) => number, share = 1) {
    this.#start = start;
    this.#pathOf = pathOf;
    this.#share = share;
  }

  get known(): Variates {
    return this.#known;
  }

  /** Starts at `step`, with the variates from a checkpoint after a restart. */
  begin(step: number, known = this.#known): void {
    this.#startStep = step;
    this.#known = known;
  }

  /** c − cᵢ, which is added to each gradient; null until both are known. */
  get correction(): Float32Array | null {
    const { mean, own } = this.#known;
    return mean === null || own === null ? null : mean.map((c, i) => c - own[i]!);
  }

  /** @param reached local parameters at `step`; modified in place into the update to upload */
  handIn(reached: Float32Array, step: number): Float32Array {
    const path = this.#pathOf(this.#startStep, step);
    if (path <= 0) return reached;
    const { correction } = this;
    const removed = path * (this.#share < 1 ? 1 - RETAINED_CORRECTION : 1);
    const gradient = new Float32Array(reached.length);
    for (let i = 0; i < reached.length; i++) {
      const added = correction?.[i] ?? 0;
      gradient[i] = (this.#start[i]! - reached[i]!) / path - added;
      reached[i]! += removed * added;
    }
    this.#next = gradient;
    return reached;
  }

  /** Starts a round from new global parameters, which may be several merges later. */
  goOn(parameters: Float32Array, step: number): void {
    const start = this.#start;
    const path = this.#pathOf(this.#startStep, step);
    const { mean, own } = this.#known;
    const fresh = mean === null ? 1 : this.#share;
    const seen = (x: number, i: number): number => (fresh * (start[i]! - x)) / path + (1 - fresh) * (mean?.[i] ?? 0);
    this.#known = { mean: path > 0 ? parameters.map(seen) : mean, own: this.#next ?? own };
    this.#start = parameters;
    this.#startStep = step;
    this.#next = null;
  }
}

/** Makes an island's control variates, which begin at the `initial` parameters; undefined without SCAFFOLD. */
export function variatesFactory(job: Job, initial: Floats): (() => ControlVariates) | undefined {
  const { strategy, sampling } = job.outer;
  if (strategy !== 'scaffold') return undefined;
  const start = loadFloats(initial);
  const sampledShare = sampling === undefined ? 1 : targetUpdates(sampling, job.islands) / job.islands;
  return () => new ControlVariates(start, (from, to) => learningRateSum(job, from, to), sampledShare);
}
