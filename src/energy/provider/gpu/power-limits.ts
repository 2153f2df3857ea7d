/**
 * Reads and sets the power limits of NVIDIA GPUs. A GPU's original limit is saved before it is lowered, so that the next
 * process restores it after a crash.
 */
import { rmSync } from 'node:fs';
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { orUndefined } from '../../../util/attempt.ts';
import { writeFileAtomic } from '../../../util/files.ts';
import { foreignCode } from '../../../util/foreign-errors.ts';
import { readOrSetAside } from '../../../util/json-file.ts';
import { firstLineOf, gpuNumber, gpuQuery, gpuRows } from '../../../util/nvidia-smi.ts';
import type { System } from '../../meters/machine/system.ts';

export interface GpuLimit {
  readonly uuid: string;
  readonly index: number;
  /** The range of limits that the driver accepts, W. */
  readonly leastW: number;
  readonly mostW: number;
  readonly limitW: number;
  /** Whether persistence mode is off. The driver then unloads from an idle GPU, which restores the default limit. */
  readonly unloadsWhenIdle: boolean;
}

export interface LimitProblem {
  readonly sentence: string;
  /** Whether another attempt by this process would fail too. */
  readonly isPermanent: boolean;
}

const QUERY = gpuQuery('uuid,index,power.min_limit,power.max_limit,power.limit,persistence_mode');
const TOLERANCE_W = 1;

/** The original limits in W, by GPU UUID. Up to 0.7.0, the keys were GPU indexes. */
const savedSchema = z.record(z.string().regex(/^(GPU-[\w-]+|\d+)$/), z.number().positive().max(1e5));
type Saved = Readonly<z.output<typeof savedSchema>>;

export class PowerLimits {
  readonly #file: string;
  readonly #system: System;
  #saved: Saved;

  /** @throws DamagedFileError if the saved limits cannot be read. A new limit would replace their only record. */
  constructor(folder: string, system: System, say: (sentence: string) => void) {
    this.#file = path.join(folder, 'gpu-limits.json');
    this.#system = system;
    this.#saved =
      readOrSetAside(
        this.#file,
        savedSchema,
        say,
        "The GPUs' original power limits are unknown, so the present ones are kept. If they are too low, restart the computer.",
      ) ?? {};
  }

  /** The GPU's limit before Heliotrope changed it, W. */
  originalW(gpu: GpuLimit): number {
    return this.#savedW(gpu) ?? gpu.limitW;
  }

  /** Whether the GPU has been capped, and not restored since. */
  isCapped(uuid: string): boolean {
    return Object.hasOwn(this.#saved, uuid);
  }

  /**
   * Caps the GPUs in `capsW`, never above their original limits, and restores all others that were capped. A GPU that
   * is not listed now is restored by a later call. Calls must not overlap.
   * @param capsW limits by UUID
   * @returns the GPUs that report a limit, as read back from the driver
   */
  async apply(
    capsW: ReadonlyMap<string, number>,
  ): Promise<{ readonly gpus: readonly GpuLimit[]; readonly problems: readonly LimitProblem[] }> {
    const before = await this.#list();
    const problems: LimitProblem[] = [];
    const capped = before.filter(({ uuid }) => capsW.has(uuid));
    try {
      this.#save({ ...this.#saved, ...Object.fromEntries(capped.map((gpu) => [gpu.uuid, this.originalW(gpu)])) });
    } catch (error) {
      const sentence = `GPU power is not capped, because the current limits cannot be saved: ${String(error)}.`;
      problems.push({ sentence, isPermanent: true });
    }
    // Only a limit that could be restored after a crash is changed.
    const targets = before
      .filter((gpu) => this.#savedW(gpu) !== undefined)
      .map((gpu) => ({ gpu, watts: Math.min(this.originalW(gpu), capsW.get(gpu.uuid) ?? Number.POSITIVE_INFINITY) }));
    const outputs = new Map<string, string | undefined>();
    for (const { gpu, watts } of targets.filter(({ gpu, watts }) => !hasLimit(gpu, watts)))
      outputs.set(gpu.uuid, await this.#system.run('nvidia-smi', [`--id=${gpu.uuid}`, `--power-limit=${watts}`]));
    const gpus = outputs.size === 0 ? before : await this.#list();
    for (const { gpu, watts } of targets) {
      const now = gpus.find(({ uuid }) => uuid === gpu.uuid);
      if (now === undefined) continue;
      const output = outputs.get(gpu.uuid) ?? '';
      const wasReset = now.unloadsWhenIdle && foreignCode('nvidia-smi', output) === 'limit-set';
      // The original limit would not have outlasted the driver's unloading either.
      if (!capsW.has(gpu.uuid) && (hasLimit(now, watts) || wasReset)) this.#forget(gpu);
      else if (!hasLimit(now, watts)) problems.push(wasReset ? resetProblem(gpu) : refusalProblem(gpu, output));
    }
    return { gpus, problems };
  }

  #savedW({ uuid, index }: GpuLimit): number | undefined {
    return this.#saved[uuid] ?? this.#saved[index];
  }

  #save(limitsW: Saved): void {
    if (isDeepStrictEqual(limitsW, this.#saved)) return;
    if (Object.keys(limitsW).length === 0) rmSync(this.#file, { force: true });
    else writeFileAtomic(this.#file, JSON.stringify(limitsW));
    this.#saved = limitsW;
  }

  #forget({ uuid, index }: GpuLimit): void {
    const { [uuid]: _byUuid, [index]: _byIndex, ...others } = this.#saved;
    // An entry that stays only has the same limit restored again.
    orUndefined(() => this.#save(others));
  }

  /** Parses rows such as `GPU-3e34e62f-…, 0, 100.00, 350.00, 280.00, Enabled`. */
  async #list(): Promise<readonly GpuLimit[]> {
    return gpuRows(await this.#system.run('nvidia-smi', QUERY)).flatMap(([uuid, ...fields]) => {
      const [index, leastW, mostW, limitW] = fields.map(gpuNumber);
      if (!uuid?.startsWith('GPU-') || index === undefined || leastW === undefined || !mostW || !limitW) return [];
      return { uuid, index, leastW, mostW, limitW, unloadsWhenIdle: fields[4] === 'Disabled' };
    });
  }
}

const hasLimit = ({ limitW }: GpuLimit, watts: number): boolean => Math.abs(limitW - watts) <= TOLERANCE_W;

const resetProblem = ({ index }: GpuLimit): LimitProblem => ({
  sentence: `The driver restored the default power limit of GPU ${index}, because persistence mode is off and no program had the GPU open.`,
  isPermanent: false,
});

function refusalProblem({ index }: GpuLimit, output: string): LimitProblem {
  switch (foreignCode('nvidia-smi', output)) {
    case 'no-permission':
      return { sentence: `Setting the power limit of GPU ${index} needs root.`, isPermanent: true };
    case 'not-supported':
      return { sentence: `GPU ${index} does not support changing its power limit.`, isPermanent: true };
    case 'limit-set':
      return { sentence: `Another program or the driver changed the power limit of GPU ${index}.`, isPermanent: false };
    default:
      return {
        sentence: `The power limit of GPU ${index} was not set: nvidia-smi reports "${firstLineOf(output)}".`,
        isPermanent: false,
      };
  }
}
