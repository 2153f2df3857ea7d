import { NVIDIA_QUERY, parseNvidia } from '../../src/meters/machine/nvidia.ts';
import { findZones, powerBetween, type RaplSample, sampleZones } from '../../src/meters/machine/rapl.ts';
import { runNvidiaSmi } from '../../src/util/nvidia-smi.ts';

/** One contender's timed rounds. */
export interface Measurement {
  /** The median over rounds. */
  readonly tokensPerS: number;
  /** Peak resident memory, without a GPU's. */
  readonly peakMemoryBytes: number;
  readonly power: MeanPower | undefined;
}

export interface MeanPower {
  readonly watts: number;
  readonly meters: string;
}

const SAMPLE_EVERY_MS = 500;

/** Samples the power of the whole machine's CPU packages (RAPL) and NVIDIA GPUs, where they can be read. */
export class PowerSampler {
  readonly #zones = findZones('/');
  readonly #cpuW: number[] = [];
  readonly #gpuW: number[] = [];
  #before: RaplSample | undefined;
  /** False during a query, and after one that listed no GPU. */
  #mayQueryGpus = true;
  #timer: NodeJS.Timeout | undefined;

  start(): void {
    this.#timer ??= setInterval(() => {
      this.#sampleCpu();
      if (this.#mayQueryGpus) void this.#sampleGpus();
    }, SAMPLE_EVERY_MS).unref();
  }

  /** @returns undefined if nothing could be measured */
  stop(): MeanPower | undefined {
    clearInterval(this.#timer);
    const read = Object.entries({ RAPL: this.#cpuW, 'nvidia-smi': this.#gpuW }).filter(([, all]) => all.length > 0);
    if (read.length === 0) return undefined;
    return { watts: sum(read.map(([, all]) => sum(all) / all.length)), meters: read.map(([name]) => name).join(' + ') };
  }

  #sampleCpu(): void {
    if (this.#zones.length === 0) return;
    try {
      const now = sampleZones(this.#zones, performance.now());
      const watts = this.#before === undefined ? undefined : powerBetween(this.#zones, this.#before, now);
      if (watts !== undefined) this.#cpuW.push(watts);
      this.#before = now;
    } catch {
      // Reading RAPL usually requires root. The result names the meters that were read.
    }
  }

  async #sampleGpus(): Promise<void> {
    this.#mayQueryGpus = false;
    const gpus = parseNvidia((await runNvidiaSmi(NVIDIA_QUERY)) ?? '');
    this.#mayQueryGpus = gpus.length > 0;
    const watts = gpus.flatMap(({ powerW }) => powerW ?? []);
    if (watts.length > 0) this.#gpuW.push(sum(watts));
  }
}

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);
