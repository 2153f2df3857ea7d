/**
 * Computes GPU power limits for a machine's power budget. A lower limit gives more compute per Wh, down to a floor
 * (Zeus, NSDI 2023, figure 2; docs/design/decisions.md). Below the floor, pausing between steps is more
 * efficient. Pure.
 */

export interface GpuRange {
  readonly index: number;
  /** The range of limits that the driver accepts, W. */
  readonly leastW: number;
  readonly mostW: number;
  /** The GPU's limit before Heliotrope changed it. */
  readonly usualW: number;
}

/** Default floor as a fraction of the original limit, based on other GPUs, until this one is measured. */
const FLOOR = 0.6;

/** Power drawn by the rest of the machine under load, W. */
const nonGpuW = (gpus: readonly GpuRange[], machineW: number): number => Math.max(0, machineW - usualOf(gpus));
const usualOf = (gpus: readonly GpuRange[]): number => gpus.reduce((sum, { usualW }) => sum + usualW, 0);

/**
 * Per-GPU limits that bring the machine's draw to `powerW`, or as close as the floor allows.
 * @param machineW uncapped power of the whole machine under load
 */
export function limitsFor(
  gpus: readonly GpuRange[],
  machineW: number,
  powerW: number,
  floor: number = FLOOR,
): readonly number[] {
  const share = (powerW - nonGpuW(gpus, machineW)) / Math.max(1, Math.min(machineW, usualOf(gpus)));
  return gpus.map(({ leastW, mostW, usualW }) =>
    Math.round(Math.min(mostW, usualW, Math.max(leastW, floor * usualW, share * usualW))),
  );
}

/** The machine's power under load with these limits, W. */
export function drawnWith(gpus: readonly GpuRange[], machineW: number, limitsW: readonly number[]): number {
  const share = limitsW.reduce((a, b) => a + b, 0) / Math.max(1, usualOf(gpus));
  return nonGpuW(gpus, machineW) + share * Math.min(machineW, usualOf(gpus));
}

/** Measurements are binned in steps of 5 % of the original limits. */
const BINS = 20;
/** Minimum measurement time for a reliable throughput. */
const MIN_MEASURED_MS = 60_000;
/** Minimum efficiency gain for moving the floor. */
const MIN_GAIN = 1.03;

/** Measured training throughput as a function of the power limit. */
export class PowerCurve {
  readonly #measured = new Map<number, { tokens: number; ms: number }>();

  /** @param share the current limits as a fraction of the original ones */
  add(share: number, tokens: number, computeMs: number): void {
    const part = Math.round(share * BINS);
    const { tokens: before, ms } = this.#measured.get(part) ?? { tokens: 0, ms: 0 };
    // Decay old measurements, which may come from a different model.
    const keep = ms > 10 * MIN_MEASURED_MS ? 0.5 : 1;
    this.#measured.set(part, { tokens: keep * before + tokens, ms: keep * ms + computeMs });
  }

  /**
   * The fraction of the original limits below which energy per token rises again.
   * @param drawnW the machine's power at a given fraction
   */
  floor(drawnW: (share: number) => number): number {
    let best = { share: FLOOR, perWh: 0 };
    for (const [part, { tokens, ms }] of [...this.#measured].sort(([a], [b]) => a - b)) {
      const share = part / BINS;
      const perWh = tokens / ms / Math.max(1, drawnW(share));
      if (ms >= MIN_MEASURED_MS && share >= FLOOR && perWh > MIN_GAIN * best.perWh) best = { share, perWh };
    }
    return best.share;
  }
}
