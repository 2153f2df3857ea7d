/** Chooses the power limits of the NVIDIA GPUs that train. The original limits return when training stops. */

import { ifDamaged, withoutRepeats } from '../../../util/json-file.ts';
import { gpuNumber, gpuQuery, gpuRows } from '../../../util/nvidia-smi.ts';
import { type System, thisSystem } from '../../meters/machine/system.ts';
import { readNeededSpeed } from './needed-speed.ts';
import { PowerLimits } from './power-limits.ts';
import { PowerSearch } from './power-search.ts';

export interface GpuRange {
  readonly index: number;
  /** The range of limits that the driver accepts, W. */
  readonly leastW: number;
  readonly mostW: number;
  /** The GPU's limit before Heliotrope changed it. */
  readonly usualW: number;
}

/**
 * A lower power limit gives more compute per Wh, down to a floor (Zeus, NSDI 2023, figure 2).
 * Below it, pausing between steps is more efficient. This default is a fraction of the original limit, based on other
 * GPUs, until this one is measured.
 */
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
/** The lowest power limit used changes only if the new one gives this many times more tokens per Wh. */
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

  /** The share of the original limits below which energy per token rises again, given the power at each share. */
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

const DRAW_QUERY = gpuQuery('uuid,power.draw');
const DRAW_EVERY_MS = 5_000;
/** The rest of a PC under load draws at least this, whatever the site file says. Assumed. */
const MIN_NON_GPU_W = 60;
/** Minimum interval between reductions of a limit, and minimum change as a fraction of the original limit. */
const COOLDOWN_MS = 30_000;
const MIN_CHANGE = 0.05;
/** Interval between checks of the limits, which the driver may reset while the engine restarts. */
const CHECK_EVERY_MS = 30_000;
const PAUSES = 'Power is limited by pausing between steps';

type TrainingGpu = GpuRange & { readonly uuid: string };

export interface GpuPowerOptions {
  readonly folder: string;
  /** Uncapped power of the whole machine under load, W. */
  readonly machineW: number;
  readonly say: (sentence: string) => void;
  /** Whether to search for the limit with the fewest joules per token, below the power budget. */
  readonly searches?: boolean;
  readonly system?: System;
}

export class GpuPower {
  readonly #options: Required<GpuPowerOptions>;
  readonly #limits: PowerLimits;
  /** The GPUs that train, and those of them that have reported a limit. */
  #uuids: readonly string[] | undefined;
  #gpus: readonly TrainingGpu[] = [];
  #curve = new PowerCurve();
  #search: PowerSearch | undefined;
  /** The GPUs' last measured draw, and the limits at that time. */
  #draw: { readonly watts: number; readonly limitsW: readonly number[] } | undefined;
  #drawReadMs = Number.NEGATIVE_INFINITY;
  #isReadingDraw = false;
  /** The limits of `#gpus` as the driver reported them, and as they should be. */
  #limitsW: readonly number[] = [];
  #wantedW: readonly number[] = [];
  #loweredMs = Number.NEGATIVE_INFINITY;
  #checkedMs = Number.NEGATIVE_INFINITY;
  #setting: Promise<void> | undefined;
  #mustApply = false;
  #isDisabled = false;

  private constructor(options: Required<GpuPowerOptions>, limits: PowerLimits) {
    this.#options = options;
    this.#limits = limits;
  }

  /**
   * Restores the limits that a crashed process left. No GPU is capped before {@link trainsOn} names it.
   * @returns undefined if the GPUs' original limits are unavailable; power is then limited by pausing between steps
   */
  static async open(given: GpuPowerOptions): Promise<GpuPower | undefined> {
    const options = { system: thisSystem, searches: false, ...given, say: withoutRepeats(given.say) };
    const power = ifDamaged(
      () => new GpuPower(options, new PowerLimits(options.folder, options.system, options.say)),
      ({ what }) => void options.say(`${what} ${PAUSES}.`),
    );
    await power?.release();
    return power;
  }

  /** Names the GPUs that train, by UUID. Others get their original limits back. Never rejects. */
  async trainsOn(uuids: readonly string[]): Promise<void> {
    if (this.#uuids?.join() === uuids.join()) return;
    this.#uuids = uuids;
    this.#adopt([]);
    await this.#apply();
    if (this.#gpus.length > 0) return;
    const search = this.#options.searches ? ', and machine.gpuPowerSearch has no effect' : '';
    this.#options.say(`No NVIDIA GPU with a power limit is known to train. ${PAUSES}${search}.`);
  }

  /** The machine's power under load with the current limits, W. */
  get drawsW(): number {
    return drawnWith(this.#gpus, this.#options.machineW, this.#limitsW);
  }

  /** Sets the machine's power budget; 0 restores the original limits. The change is applied in the background. */
  aim(powerW: number): void {
    if (this.#isDisabled || this.#gpus.length === 0) return;
    if (powerW > 0) void this.#measureDraw();
    // An earlier attempt to restore the limits may have failed.
    if (this.#capsW.size === 0 && this.#gpus.some(({ uuid }) => this.#limits.isCapped(uuid))) this.#check();
    const { machineW, system } = this.#options;
    const usual = this.#gpus.map(({ usualW }) => usualW);
    const floor = this.#curve.floor((share) =>
      drawnWith(
        this.#gpus,
        machineW,
        usual.map((w) => share * w),
      ),
    );
    const efficient = this.#search?.share(readNeededSpeed(this.#options.folder, Date.now())) ?? 1;
    const allowed = limitsFor(this.#gpus, machineW, powerW, floor);
    const wanted = powerW === 0 ? usual : allowed.map((w, i) => Math.min(w, Math.round(efficient * usual[i]!)));
    const moves = wanted.map((w, i) => (w - this.#wantedW[i]!) / usual[i]!);
    const nowMs = system.monotonicMs();
    const isLower = moves.some((move) => move < 0);
    const isSmall = moves.every((move) => Math.abs(move) < MIN_CHANGE);
    if (
      moves.every((move) => move === 0) ||
      (powerW > 0 && (isSmall || (isLower && nowMs - this.#loweredMs < COOLDOWN_MS)))
    )
      return;
    if (isLower) this.#loweredMs = nowMs;
    this.#wantedW = wanted;
    this.#checkedMs = Number.NEGATIVE_INFINITY;
    void this.#apply();
  }

  /** Records the throughput of a step at the current limits. */
  trained(tokens: number, computeMs: number): void {
    // The engine has the GPUs open, so a limit now holds without persistence mode.
    if (this.#capsW.size > 0 || this.#gpus.length < (this.#uuids?.length ?? 0)) this.#check();
    if (this.#gpus.length === 0) return;
    const share = sum(this.#limitsW) / usualOf(this.#gpus);
    this.#curve.add(share, tokens, computeMs);
    if (this.#search === undefined || this.#draw?.limitsW !== this.#limitsW) return;
    const restW = Math.max(MIN_NON_GPU_W, nonGpuW(this.#gpus, this.#options.machineW));
    this.#search.add(share, tokens, computeMs, restW + this.#draw.watts);
  }

  /** Samples the draw on the clock, since it dips at the end of a step. A GPU that reports none counts with its limit. */
  async #measureDraw(): Promise<void> {
    const { system } = this.#options;
    const [gpus, limitsW] = [this.#gpus, this.#limitsW];
    const isDue = system.monotonicMs() - this.#drawReadMs >= DRAW_EVERY_MS && this.#setting === undefined;
    if (!isDue || this.#isReadingDraw || this.#search?.measures(sum(limitsW) / usualOf(gpus)) !== true) return;
    [this.#isReadingDraw, this.#drawReadMs] = [true, system.monotonicMs()];
    const rows = gpuRows(await system.run('nvidia-smi', DRAW_QUERY));
    this.#isReadingDraw = false;
    const drawOf = ({ uuid }: TrainingGpu, i: number): number =>
      gpuNumber(rows.find(([first]) => first === uuid)?.[1]) || limitsW[i]!;
    this.#draw = { watts: sum(gpus.map(drawOf)), limitsW };
  }

  /** Restores the original limits. */
  async release(): Promise<void> {
    this.#wantedW = this.#gpus.map(({ usualW }) => usualW);
    await this.#apply();
  }

  /** The wanted limits that are below the original ones, by UUID. */
  get #capsW(): ReadonlyMap<string, number> {
    const caps = this.#gpus.map(({ uuid }, i) => [uuid, this.#wantedW[i]!] as const);
    return new Map(caps.filter(([, watts], i) => !this.#isDisabled && watts < this.#gpus[i]!.usualW));
  }

  /** Reads the limits again and corrects them, if that is due. */
  #check(): void {
    const nowMs = this.#options.system.monotonicMs();
    if (nowMs - this.#checkedMs < CHECK_EVERY_MS) return;
    this.#checkedMs = nowMs;
    void this.#apply();
  }

  /** Starts again with these GPUs, since the measurements of others do not apply to them. */
  #adopt(gpus: readonly TrainingGpu[]): void {
    this.#gpus = gpus;
    this.#wantedW = this.#limitsW = gpus.map(({ usualW }) => usualW);
    this.#loweredMs = Number.NEGATIVE_INFINITY;
    this.#curve = new PowerCurve();
    const minShare = Math.max(0, ...gpus.map(({ leastW, usualW }) => leastW / usualW));
    this.#search = this.#options.searches ? new PowerSearch(minShare) : undefined;
  }

  /** Applies the wanted limits, after any attempt in progress. */
  #apply(): Promise<void> {
    this.#mustApply = true;
    this.#setting ??= this.#settle();
    return this.#setting;
  }

  async #settle(): Promise<void> {
    while (this.#mustApply) {
      this.#mustApply = false;
      const capsW = this.#capsW;
      const { gpus, problems } = await this.#limits.apply(capsW);
      const training = gpus.filter(({ uuid }) => this.#uuids?.includes(uuid));
      if (training.length > this.#gpus.length) {
        this.#adopt(training.map((gpu) => ({ ...gpu, usualW: this.#limits.originalW(gpu) })));
        this.#mustApply ||= capsW.size > 0;
      }
      // A GPU that is not listed counts as uncapped, so that pauses keep the machine within its budget.
      const limitsW = this.#gpus.map(({ uuid, usualW }) => gpus.find((gpu) => gpu.uuid === uuid)?.limitW ?? usualW);
      if (limitsW.some((watts, i) => watts !== this.#limitsW[i])) this.#limitsW = limitsW;
      for (const { sentence, isPermanent } of problems) {
        const retry = isPermanent ? '' : ', and the limit is set again during training';
        const consequence = capsW.size === 0 ? 'Its original limit is not restored yet' : `${PAUSES}${retry}`;
        this.#options.say(`${sentence} ${consequence}.`);
        // Another pass restores the GPUs that did accept their limits.
        if (isPermanent && capsW.size > 0) this.#isDisabled = this.#mustApply = true;
      }
    }
    this.#setting = undefined;
  }
}

const sum = (values: readonly number[]): number => values.reduce((a, b) => a + b, 0);
