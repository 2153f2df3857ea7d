import { existsSync, readFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { type System, thisSystem } from '../../meters/machine/system.ts';
import { writeWhole } from '../../util/files.ts';
import { drawnWith, type GpuRange, limitsFor, PowerCurve } from '../control/gpu-limits.ts';

/**
 * Caps NVIDIA GPUs by their power limits (`nvidia-smi --power-limit`), while the machine trains. Otherwise they are their owner's: each limit is put back when training
 * stops, and after a process that was killed, by the next.
 */

const QUERY = [
  '--query-gpu=index,power.min_limit,power.max_limit,power.limit',
  '--format=csv,noheader,nounits',
] as const;
/** Limits are lowered no more often, and moved for no less than this share of the usual. */
const PEACE_MS = 30_000;
const LEAST_MOVE = 0.05;
const MOST_GPUS = 64;

/** Limits as they were before the first was changed, by the GPU's index. */
const keptSchema = z.record(z.string().regex(/^\d+$/), z.number().positive().max(1e5));

export interface GpuPowerOptions {
  /** Where the limits of before are kept. */
  readonly folder: string;
  /** What the whole machine draws at work without a cap, W. */
  readonly machineW: number;
  readonly say: (sentence: string) => void;
  readonly system?: System;
}

export class GpuPower {
  readonly #options: Required<GpuPowerOptions>;
  readonly #gpus: readonly GpuRange[];
  readonly #curve = new PowerCurve();
  #limitsW: readonly number[];
  #wantedW: readonly number[];
  #loweredMs = Number.NEGATIVE_INFINITY;
  #setting: Promise<void> | undefined;
  #isRefused = false;

  private constructor(options: Required<GpuPowerOptions>, gpus: readonly GpuRange[], limitsW: readonly number[]) {
    this.#options = options;
    this.#gpus = gpus;
    this.#limitsW = limitsW;
    this.#wantedW = limitsW;
  }

  /** @returns undefined where no GPU tells its limits: pauses between steps cap the machine */
  static async open(given: GpuPowerOptions): Promise<GpuPower | undefined> {
    const options = { system: thisSystem, ...given };
    const found = await query(options.system);
    if (found.length === 0) {
      options.say('nvidia-smi names no GPU with a power limit: pauses between steps cap the machine');
      return undefined;
    }
    const before = readKept(options.folder);
    const gpus = found.map((gpu) => ({ ...gpu, usualW: before[gpu.index] ?? gpu.limitW }));
    const power = new GpuPower(
      options,
      gpus,
      found.map(({ limitW }) => limitW),
    );
    await power.release();
    return power;
  }

  /** What the machine draws at work now, W. */
  get drawsW(): number {
    return drawnWith(this.#gpus, this.#options.machineW, this.#limitsW);
  }

  /** The machine may draw so much from now on; 0 gives the GPUs back. It returns at once, and settles by itself. */
  aim(powerW: number): void {
    if (this.#isRefused) return;
    const { machineW, system } = this.#options;
    const usual = this.#gpus.map(({ usualW }) => usualW);
    const floor = this.#curve.floor((share) =>
      drawnWith(
        this.#gpus,
        machineW,
        usual.map((w) => share * w),
      ),
    );
    const wanted = powerW === 0 ? usual : limitsFor(this.#gpus, machineW, powerW, floor);
    const moves = wanted.map((w, i) => (w - this.#wantedW[i]!) / usual[i]!);
    const nowMs = system.monotonicMs();
    const isLower = moves.some((move) => move < 0);
    const isSmall = moves.every((move) => Math.abs(move) < LEAST_MOVE);
    if (
      moves.every((move) => move === 0) ||
      (powerW > 0 && (isSmall || (isLower && nowMs - this.#loweredMs < PEACE_MS)))
    )
      return;
    if (isLower) this.#loweredMs = nowMs;
    this.#wantedW = wanted;
    this.#setting ??= this.#settle().finally(() => {
      this.#setting = undefined;
    });
  }

  /** A step was trained: so fast is the machine at its limits of now. */
  trained(tokens: number, computeMs: number): void {
    const sum = (values: readonly number[]): number => values.reduce((a, b) => a + b, 0);
    this.#curve.add(sum(this.#limitsW) / sum(this.#gpus.map(({ usualW }) => usualW)), tokens, computeMs);
  }

  /** All GPUs as they were. */
  async release(): Promise<void> {
    this.aim(0);
    await this.#setting;
  }

  async #limit(index: number, limitW: number): Promise<void> {
    await this.#options.system.run('nvidia-smi', [`--id=${index}`, `--power-limit=${limitW}`]);
  }

  /** No limit is set from now on, and none stays that was. */
  async #refuse(sentence: string): Promise<void> {
    this.#isRefused = true;
    for (const { index, usualW } of this.#gpus) await this.#limit(index, usualW);
    this.#limitsW = this.#gpus.map(({ usualW }) => usualW);
    this.#options.say(sentence);
  }

  async #settle(): Promise<void> {
    const { system, folder } = this.#options;
    while (!this.#isRefused && this.#wantedW.some((w, i) => w !== this.#limitsW[i])) {
      const wanted = this.#wantedW;
      const usual = this.#gpus.map(({ index, usualW }) => [index, usualW] as const);
      try {
        writeWhole(keptFile(folder), JSON.stringify(Object.fromEntries(usual)));
      } catch (error) {
        // A limit that nobody would put back is not set.
        return this.#refuse(`GPUs are not capped, as their limits of now cannot be written down: ${String(error)}`);
      }
      for (const [i, { index }] of this.#gpus.entries())
        if (wanted[i] !== this.#limitsW[i]) await this.#limit(index, wanted[i]!);
      // It also ends well where a GPU does not allow it ("Treating as warning and moving on").
      const now = await query(system);
      const isSet = this.#gpus.every(({ index }, i) => {
        const limitW = now.find((gpu) => gpu.index === index)?.limitW;
        return limitW !== undefined && Math.abs(limitW - wanted[i]!) <= 1;
      });
      if (!isSet)
        return this.#refuse(
          'nvidia-smi does not set power limits here: that needs root, and a GPU that allows it. Pauses between steps cap the machine',
        );
      this.#limitsW = wanted;
      if (usual.every(([, usualW], i) => usualW === wanted[i])) rmSync(keptFile(folder), { force: true });
    }
  }
}

const keptFile = (folder: string): string => path.join(folder, 'gpu-limits.json');

function readKept(folder: string): Readonly<Record<string, number>> {
  const file = keptFile(folder);
  if (!existsSync(file)) return {};
  try {
    return keptSchema.parse(JSON.parse(readFileSync(file, 'utf8')));
  } catch {
    return {};
  }
}

/** Lines as `0, 100.00, 350.00, 280.00`; a GPU that does not tell its limits is left out. */
async function query(system: System): Promise<readonly (Omit<GpuRange, 'usualW'> & { readonly limitW: number })[]> {
  const output = (await system.run('nvidia-smi', QUERY)) ?? '';
  return output
    .split('\n')
    .slice(0, MOST_GPUS)
    .flatMap((line) => {
      const numbers = line.split(',').map((each) => Number(each.trim() || Number.NaN));
      const [index, leastW, mostW, limitW] = numbers;
      return numbers.length === 4 && numbers.every((each) => each >= 0)
        ? [{ index: index!, leastW: leastW!, mostW: mostW!, limitW: limitW! }]
        : [];
    });
}
