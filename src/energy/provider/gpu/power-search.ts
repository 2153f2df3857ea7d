/**
 * Finds the GPU power limit with the fewest joules per token, by the just-in-time profiling of Zeus (You et al., NSDI
 * 2023): it measures each limit during training, from the highest down. Limits are shares of the original one. Pure.
 */

/** Limits are measured in steps of 5 %, and tried in steps of 10 %. */
const [BINS, TRIAL_BINS] = [20, 2];
const MIN_TRIAL = { ms: 60_000, steps: 3 };
/** A lower limit must save this share of the energy, since it always costs time. */
const MIN_SAVING = 0.01;

interface Trial {
  tokens: number;
  ms: number;
  steps: number;
  joules: number;
}

export class PowerSearch {
  readonly #minShare: number;
  readonly #trials = new Map<number, Trial>();
  #lastBin: number | undefined;

  /** @param minShare the lowest limit that the driver accepts */
  constructor(minShare: number) {
    this.#minShare = minShare;
  }

  /** Whether a step at this limit would still be recorded. */
  measures(share: number): boolean {
    return !isComplete(this.#trials.get(Math.round(share * BINS)));
  }

  /** @param watts the whole machine's power during the step, because a slower GPU keeps the rest on for longer */
  add(share: number, tokens: number, ms: number, watts: number): void {
    const bin = Math.round(share * BINS);
    // The limit has changed during this step, or it is the first one, which compiles kernels.
    const isMixed = bin !== this.#lastBin;
    this.#lastBin = bin;
    if (isMixed || !this.measures(share) || !(tokens > 0 && ms > 0)) return;
    const trial = this.#trials.get(bin) ?? { tokens: 0, ms: 0, steps: 0, joules: 0 };
    [trial.tokens, trial.ms, trial.steps] = [trial.tokens + tokens, trial.ms + ms, trial.steps + 1];
    trial.joules += (watts * ms) / 1000;
    this.#trials.set(bin, trial);
  }

  /**
   * The limit to train at now: the next to try, or the best.
   * @param minSpeedShare the speed that the deadline needs, as a share of the highest measured one
   */
  share(minSpeedShare: number): number {
    const measured = [...this.#trials]
      .filter(([, trial]) => isComplete(trial))
      .map(([bin, { tokens, ms, joules }]) => ({ bin, speed: tokens / ms, joulesPerToken: joules / tokens }))
      .sort((a, b) => b.bin - a.bin);
    const [highest, lowest] = [measured[0], measured.at(-1)];
    if (highest === undefined || lowest === undefined || minSpeedShare >= 1) return 1;
    const minSpeed = minSpeedShare * Math.max(...measured.map(({ speed }) => speed));
    let best = highest;
    for (const each of measured)
      if (each.speed >= minSpeed && each.joulesPerToken < (1 - MIN_SAVING) * best.joulesPerToken) best = each;
    // A limit above the card's real draw changes nothing, so only a clear rise ends the search.
    const isRising = lowest.joulesPerToken > (1 + MIN_SAVING) * best.joulesPerToken;
    const next = (lowest.bin - TRIAL_BINS) / BINS;
    if (!isRising && lowest.speed >= minSpeed && next >= this.#minShare) return next;
    // The highest measured limit may have been a solar cap, which must be free to rise.
    return best === highest ? 1 : best.bin / BINS;
  }
}

const isComplete = (trial: Trial | undefined): boolean =>
  trial !== undefined && trial.ms >= MIN_TRIAL.ms && trial.steps >= MIN_TRIAL.steps;
