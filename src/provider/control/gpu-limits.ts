/**
 * How much a machine with GPUs draws is set by their power limits: a GPU that may draw less computes more with each Wh, down to a floor (Zeus, NSDI 2023, figure 2, and
 * docs/decisions/0016-energy-policy.md). Below the floor pauses between steps save more. Pure.
 */

export interface GpuRange {
  readonly index: number;
  /** What its driver allows to set, W. */
  readonly leastW: number;
  readonly mostW: number;
  /** What it may draw when nobody caps it. */
  readonly usualW: number;
}

/** Of the usual limit: until it is measured, what is known of other GPUs. */
const FLOOR = 0.6;

/** What the rest of the machine draws at work, W. */
const besidesW = (gpus: readonly GpuRange[], machineW: number): number => Math.max(0, machineW - usualOf(gpus));
const usualOf = (gpus: readonly GpuRange[]): number => gpus.reduce((sum, { usualW }) => sum + usualW, 0);

/**
 * A limit for each GPU, so that the machine draws `powerW` at work, or as near to it as its floor allows.
 *
 * @param machineW what the whole machine draws at work without a cap
 */
export function limitsFor(
  gpus: readonly GpuRange[],
  machineW: number,
  powerW: number,
  floor: number = FLOOR,
): readonly number[] {
  const share = (powerW - besidesW(gpus, machineW)) / Math.max(1, Math.min(machineW, usualOf(gpus)));
  return gpus.map(({ leastW, mostW, usualW }) =>
    Math.round(Math.min(mostW, usualW, Math.max(leastW, floor * usualW, share * usualW))),
  );
}

/** What the machine draws at work with such limits, W. */
export function drawnWith(gpus: readonly GpuRange[], machineW: number, limitsW: readonly number[]): number {
  const share = limitsW.reduce((a, b) => a + b, 0) / Math.max(1, usualOf(gpus));
  return besidesW(gpus, machineW) + share * Math.min(machineW, usualOf(gpus));
}

/** Steps of 5 % of the usual limits. */
const PARTS = 20;
/** Measured for less, a speed says little. */
const ENOUGH_MS = 60_000;
/** A floor is moved for no less than this gain. */
const GAIN = 1.03;

/** How fast this machine trains at which limit, as it was measured. */
export class PowerCurve {
  readonly #measured = new Map<number, { tokens: number; ms: number }>();

  /** @param share of the usual limits that holds now */
  add(share: number, tokens: number, computeMs: number): void {
    const part = Math.round(share * PARTS);
    const { tokens: before, ms } = this.#measured.get(part) ?? { tokens: 0, ms: 0 };
    // What is long ago counts less: another run trains another model.
    const keep = ms > 10 * ENOUGH_MS ? 0.5 : 1;
    this.#measured.set(part, { tokens: keep * before + tokens, ms: keep * ms + computeMs });
  }

  /**
   * The share of the usual limits below which a token costs more energy, not less.
   *
   * @param drawnW what the machine draws at such a share
   */
  floor(drawnW: (share: number) => number): number {
    let best = { share: FLOOR, perWh: 0 };
    for (const [part, { tokens, ms }] of [...this.#measured].sort(([a], [b]) => a - b)) {
      const share = part / PARTS;
      const perWh = tokens / ms / Math.max(1, drawnW(share));
      if (ms >= ENOUGH_MS && share >= FLOOR && perWh > GAIN * best.perWh) best = { share, perWh };
    }
    return best.share;
  }
}
