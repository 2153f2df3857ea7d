import { rmSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { type System, thisSystem } from '../../meters/machine/system.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { ifDamaged, readOrSetAside } from '../../util/json-file.ts';
import { readNeededSpeed } from './needed-speed.ts';
import { PowerSearch } from './power-search.ts';

/**
 * Caps NVIDIA GPUs with `nvidia-smi --power-limit` during training. The original limits are restored when training
 * stops or, after a crash, by the next process.
 */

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

const QUERY = [
  '--query-gpu=index,power.min_limit,power.max_limit,power.limit',
  '--format=csv,noheader,nounits',
] as const;
const DRAW_QUERY = ['--query-gpu=index,power.draw', '--format=csv,noheader,nounits'] as const;
const DRAW_EVERY_MS = 5_000;
/** The rest of a PC under load draws at least this, whatever the site file says. Assumed. */
const MIN_NON_GPU_W = 60;
/** Minimum interval between reductions of a limit, and minimum change as a fraction of the original limit. */
const COOLDOWN_MS = 30_000;
const MIN_CHANGE = 0.05;
const MAX_GPUS = 64;

/** The original limits, by GPU index. */
const savedSchema = z.record(z.string().regex(/^\d+$/), z.number().positive().max(1e5));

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
  readonly #gpus: readonly GpuRange[];
  readonly #curve = new PowerCurve();
  readonly #search: PowerSearch | undefined;
  /** The GPUs' last measured draw, and the limits at that time. */
  #draw: { readonly watts: number; readonly limitsW: readonly number[] } | undefined;
  #drawReadMs = Number.NEGATIVE_INFINITY;
  #limitsW: readonly number[];
  #wantedW: readonly number[];
  #loweredMs = Number.NEGATIVE_INFINITY;
  #setting: Promise<void> | undefined;
  #isDisabled = false;

  private constructor(options: Required<GpuPowerOptions>, gpus: readonly GpuRange[], limitsW: readonly number[]) {
    this.#options = options;
    this.#gpus = gpus;
    this.#limitsW = limitsW;
    this.#wantedW = limitsW;
    if (options.searches)
      this.#search = new PowerSearch(Math.max(...gpus.map(({ leastW, usualW }) => leastW / usualW)));
  }

  /** @returns undefined if the GPUs' original limits are unavailable; power is then limited by pausing between steps */
  static async open(given: GpuPowerOptions): Promise<GpuPower | undefined> {
    const options = { system: thisSystem, searches: false, ...given };
    const found = await query(options.system);
    if (found.length === 0) {
      const search = options.searches ? ', and machine.gpuPowerSearch has no effect' : '';
      options.say(`nvidia-smi reports no GPU with a power limit: power is limited by pausing between steps${search}`);
      return undefined;
    }
    // A new limit would replace the only record of the original ones.
    const before = ifDamaged(
      () => readOriginalLimits(options.folder, options.say),
      ({ what }) => void options.say(`${what} Power is limited by pausing between steps.`),
    );
    if (before === undefined) return undefined;
    const gpus = found.map((gpu) => ({ ...gpu, usualW: before[gpu.index] ?? gpu.limitW }));
    const power = new GpuPower(
      options,
      gpus,
      found.map(({ limitW }) => limitW),
    );
    await power.release();
    return power;
  }

  /** The machine's power under load with the current limits, W. */
  get drawsW(): number {
    return drawnWith(this.#gpus, this.#options.machineW, this.#limitsW);
  }

  /** Sets the machine's power budget; 0 restores the original limits. The change is applied in the background. */
  aim(powerW: number): void {
    if (this.#isDisabled) return;
    if (powerW > 0) void this.#measureDraw();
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
    this.#setting ??= this.#settle().finally(() => {
      this.#setting = undefined;
    });
  }

  /** Records the throughput of a step at the current limits. */
  trained(tokens: number, computeMs: number): void {
    const share = sum(this.#limitsW) / usualOf(this.#gpus);
    this.#curve.add(share, tokens, computeMs);
    if (this.#search === undefined || this.#draw?.limitsW !== this.#limitsW) return;
    const restW = Math.max(MIN_NON_GPU_W, nonGpuW(this.#gpus, this.#options.machineW));
    this.#search.add(share, tokens, computeMs, restW + this.#draw.watts);
  }

  /** Samples the draw on the clock, since it dips at the end of a step. A GPU that reports none counts with its limit. */
  async #measureDraw(): Promise<void> {
    const { system } = this.#options;
    const limitsW = this.#limitsW;
    const isDue = system.monotonicMs() - this.#drawReadMs >= DRAW_EVERY_MS && this.#setting === undefined;
    if (!isDue || this.#search?.measures(sum(limitsW) / usualOf(this.#gpus)) !== true) return;
    this.#drawReadMs = system.monotonicMs();
    const rows = ((await system.run('nvidia-smi', DRAW_QUERY)) ?? '').split('\n').map((line) => line.split(','));
    const drawOf = ({ index }: GpuRange, i: number): number =>
      Number(rows.find(([first]) => first!.trim() === String(index))?.[1]) || limitsW[i]!;
    this.#draw = { watts: sum(this.#gpus.map(drawOf)), limitsW };
  }

  /** Restores the original limits. */
  async release(): Promise<void> {
    this.aim(0);
    await this.#setting;
  }

  async #limit(index: number, limitW: number): Promise<void> {
    await this.#options.system.run('nvidia-smi', [`--id=${index}`, `--power-limit=${limitW}`]);
  }

  /** Restores the original limits and disables capping. */
  async #disable(sentence: string): Promise<void> {
    this.#isDisabled = true;
    for (const { index, usualW } of this.#gpus) await this.#limit(index, usualW);
    this.#limitsW = this.#gpus.map(({ usualW }) => usualW);
    this.#options.say(sentence);
  }

  async #settle(): Promise<void> {
    const { system, folder } = this.#options;
    while (!this.#isDisabled && this.#wantedW.some((w, i) => w !== this.#limitsW[i])) {
      const wanted = this.#wantedW;
      const usual = this.#gpus.map(({ index, usualW }) => [index, usualW] as const);
      try {
        writeFileAtomic(savedFile(folder), JSON.stringify(Object.fromEntries(usual)));
      } catch (error) {
        // Do not set a limit that could not be restored after a crash.
        return this.#disable(`GPU power is not capped, because the current limits cannot be saved: ${String(error)}`);
      }
      for (const [i, { index }] of this.#gpus.entries())
        if (wanted[i] !== this.#limitsW[i]) await this.#limit(index, wanted[i]!);
      // Read the limits back: nvidia-smi exits with 0 even if a GPU refuses ("Treating as warning and moving on").
      const now = await query(system);
      const isSet = this.#gpus.every(({ index }, i) => {
        const limitW = now.find((gpu) => gpu.index === index)?.limitW;
        return limitW !== undefined && Math.abs(limitW - wanted[i]!) <= 1;
      });
      if (!isSet)
        return this.#disable(
          'nvidia-smi cannot set power limits here, which needs root and a GPU that supports it. Power is limited by pausing between steps',
        );
      this.#limitsW = wanted;
      if (usual.every(([, usualW], i) => usualW === wanted[i])) rmSync(savedFile(folder), { force: true });
    }
  }
}

const sum = (values: readonly number[]): number => values.reduce((a, b) => a + b, 0);
const savedFile = (folder: string): string => path.join(folder, 'gpu-limits.json');

/** The limits that a crashed process did not restore. Without them, a limit can stay too low, but never rises. */
const readOriginalLimits = (folder: string, say: GpuPowerOptions['say']): Readonly<Record<string, number>> =>
  readOrSetAside(
    savedFile(folder),
    savedSchema,
    say,
    "The GPUs' original power limits are unknown, so the present ones are kept. If they are too low, restart the computer.",
  ) ?? {};

/** Parses lines such as `0, 100.00, 350.00, 280.00`. GPUs that do not report limits are skipped. */
async function query(system: System): Promise<readonly (Omit<GpuRange, 'usualW'> & { readonly limitW: number })[]> {
  const output = (await system.run('nvidia-smi', QUERY)) ?? '';
  return output
    .split('\n')
    .slice(0, MAX_GPUS)
    .flatMap((line) => {
      const numbers = line.split(',').map((each) => Number(each.trim() || Number.NaN));
      const [index, leastW, mostW, limitW] = numbers;
      return numbers.length === 4 && numbers.every((each) => each >= 0)
        ? [{ index: index!, leastW: leastW!, mostW: mostW!, limitW: limitW! }]
        : [];
    });
}
